import { byId, create, duration, number } from './shown.js'

const ROWS_SHOWN = 24

export function showAllocations(autoscaler) {
  byId('allocations-section').hidden = !autoscaler
  if (!autoscaler) return
  const { live, pending, without_client: absent } = autoscaler.counts
  const counts = `${number(live)} live, ${number(pending)} pending and ${number(absent)} without a client, of at most ${number(autoscaler.maximum)}`
  byId('allocations-summary').textContent = autoscaler.why ? `${counts}: ${autoscaler.why}` : counts
  byId('allocations').replaceChildren(...autoscaler.allocations.slice(0, ROWS_SHOWN).map((row) => {
    const details = [row.state, row.reason, row.clients && row.left_s !== null ? `${duration(row.left_s)} left` : '']
    return create('li', { className: row.clients || row.state === 'PENDING' ? '' : 'gone' },
      create('b', {}, row.kind ? `${row.id} · ${row.kind}` : row.id),
      create('small', {}, details.filter(Boolean).join(', ')))
  }))
}
