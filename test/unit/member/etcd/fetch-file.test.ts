import { once } from 'node:events'
import { createServer } from 'node:http'
import type { Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import type { Test } from 'tap'
import { fetchFile } from '../../../../src/member/etcd/fetch-file.ts'

async function listen (t: Test, server: Server): Promise<string> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

t.test('uses HTTP_PROXY, except for the hosts in NO_PROXY', async t => {
  const url = `http://${await listen(t, createServer((_request, response) => response.end('direct')))}/file`
  const proxy = await listen(t, createServer((request, response) => response.end(`proxied ${request.url}`)))
  const fetchWith = async (env: Record<string, string>): Promise<string> => String(await fetchFile(url, undefined, env))
  t.equal(await fetchWith({}), 'direct')
  t.equal(await fetchWith({ HTTP_PROXY: `http://${proxy}` }), `proxied ${url}`)
  t.equal(await fetchWith({ http_proxy: proxy }), `proxied ${url}`, 'in lower case, and without a scheme')
  t.equal(await fetchWith({ HTTP_PROXY: proxy, NO_PROXY: 'example.com,127.0.0.1' }), 'direct')
  t.equal(await fetchWith({ HTTP_PROXY: proxy, NO_PROXY: 'example.com, *' }), 'direct')
})

t.test('asks HTTPS_PROXY for a tunnel, and reports its refusal', async t => {
  const requests: string[] = []
  const proxy = await listen(t, createServer().on('connect', ({ url, headers }, socket) => {
    requests.push(`${url} ${headers['proxy-authorization']}`)
    socket.end('HTTP/1.1 403 Forbidden\r\n\r\n')
  }))
  await t.rejects(fetchFile('https://releases.invalid/file', undefined, { HTTPS_PROXY: `http://a:b@${proxy}` }), /403/)
  t.same(requests, [`releases.invalid:443 Basic ${btoa('a:b')}`])
})

t.test('does not repeat a malformed proxy URL, which may contain a password', async t => {
  await t.rejects(fetchFile('https://releases.invalid', undefined, { HTTPS_PROXY: 'http://a:secret@' }), {
    message: /^HTTPS_PROXY is not a valid URL$/
  })
})
