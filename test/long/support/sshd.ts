/** Runs sshd on machines. Requires sudo, and openssh-server or the path of its sshd in `SSHD_BINARY`. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { Machine } from '../../support/machines.ts'

/** The name of the service. Stopping it also ends its connections. */
export const SSHD = 'test-sshd'

/** Besides root, this user may log in. It has sudo without a password, like the user of a cloud image. */
export const SUDO_USER = 'ops'

/** The real host's sshd_config and PAM stack are left out, so that they cannot change a test's result. */
const UNIT = `[Service]
RuntimeDirectory=sshd
ExecStart=${process.env['SSHD_BINARY'] ?? '/usr/sbin/sshd'} -D -f /dev/null -h /etc/ssh/test_host_key \\
  -o AuthorizedKeysFile=/etc/ssh/test_key.pub -o "Subsystem=sftp internal-sftp"
[Install]
WantedBy=multi-user.target`

/** Lets both users log in to each machine with a new key in `directory`, and returns the path of that key. */
export async function startSshd (directory: string, machines: readonly Machine[]): Promise<string> {
  const keyPath = join(directory, 'key')
  await promisify(execFile)('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', keyPath])
  for (const machine of machines) {
    await machine.copy(`${keyPath}.pub`, '/etc/ssh/test_key.pub')
    await machine.mustRun(`set -e
      id sshd || useradd --system sshd
      ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/test_host_key
      printf '%s\\n' '${UNIT}' > /etc/systemd/system/${SSHD}.service
      systemctl enable --now ${SSHD}
      # Without PAM, sshd rejects a locked account. The real host's profile must not print anything.
      usermod --password '*' root
      : > /root/.bashrc
      useradd --create-home --shell /bin/bash --password '*' ${SUDO_USER}
      echo '${SUDO_USER} ALL=(ALL) NOPASSWD:ALL' > /etc/sudoers.d/${SUDO_USER}
      sync --file-system /etc`)
  }
  return keyPath
}
