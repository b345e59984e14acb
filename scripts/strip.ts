/**
 * Removes symbols and debug information from an ELF file, which shrinks Node by an eighth. strip(1) is not used because
 * it is often missing, supports only the host architecture, and produces different output in different versions.
 *
 * @param elf a 64-bit little-endian ELF file
 * @see https://refspecs.linuxfoundation.org/elf/gabi4+/ch4.eheader.html
 */
export function strip (elf: Buffer): Buffer {
  const tableOffset = Number(elf.readBigUInt64LE(0x20)) // e_phoff
  const entrySize = elf.readUInt16LE(0x36) // e_phentsize
  const count = elf.readUInt16LE(0x38) // e_phnum
  const segmentEnds = Array.from({ length: count }, (_, index) => {
    const entry = tableOffset + index * entrySize
    return Number(elf.readBigUInt64LE(entry + 0x08) + elf.readBigUInt64LE(entry + 0x20))
  })
  const stripped = Buffer.from(elf.subarray(0, Math.max(...segmentEnds)))
  // Clear the references to the section header table, which was truncated.
  stripped.writeBigUInt64LE(0n, 0x28)
  stripped.fill(0, 0x3a, 0x40)
  return stripped
}
