import t from 'tap'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { PAGES, refresh } from '../../scripts/docs.ts'

t.test('the generated tables are up to date (run `npm run docs`)', async t => {
  for (const page of PAGES) {
    const text = readFileSync(page, 'utf8')
    t.equal(refresh(text), text)
    t.match(text, /<!-- end -->/)
  }
})

t.test('the alert rules and dashboard reference only existing metrics', async t => {
  const root = join(import.meta.dirname, '..', '..')
  const documented = readFileSync(join(root, 'docs', 'metrics.md'), 'utf8')
  for (const file of ['prometheus/alerts.yml', 'grafana/lockkeeper.json']) {
    const referenced = new Set(readFileSync(join(root, 'deploy', file), 'utf8').match(/lockkeeper_\w+/g))
    t.ok(referenced.size > 5)
    for (const name of referenced) t.ok(documented.includes(`\`${name.replace(/_(bucket|count|sum)$/, '')}\``), name)
  }
})
