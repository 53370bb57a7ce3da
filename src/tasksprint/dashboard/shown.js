// DOM, request and formatting functions. Data from a job is always inserted as text, never as HTML.

export const byId = (id) => document.getElementById(id)

export function create(tag, attributes = {}, ...content) {
  const element = document.createElement(tag)
  for (const [name, value] of Object.entries(attributes)) {
    if (name === 'className') element.className = value
    else if (value !== undefined && value !== null && value !== false) element.setAttribute(name, value === true ? '' : value)
  }
  element.append(...content.filter((each) => each !== null && each !== undefined))
  return element
}

export async function getJson(path) {
  const answer = await fetch(path)
  if (answer.status === 403) throw new Error('it has a new address, which it printed when it started')
  const data = await answer.json().catch(() => ({ error: `HTTP status ${answer.status}` }))
  if (!answer.ok) throw new Error(data.error)
  return data
}

// Return the first line of a message about a job, without the job's long id.
export const headline = (text, id) => text.split('\n')[0].replace(`job ${id}`, 'The job')

export const number = (value) => Number(value).toLocaleString('en', { maximumFractionDigits: 1 })

export function duration(seconds) {
  if (seconds === null || seconds === undefined) return ''
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`
  if (seconds < 90) return `${seconds < 10 ? seconds.toFixed(1) : Math.round(seconds)} s`
  return seconds < 5400 ? `${Math.round(seconds / 60)} min` : `${(seconds / 3600).toFixed(1)} h`
}

export function bytes(value) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB']
  let unit = 0
  while (value >= 1024 && unit < units.length - 1) { value /= 1024; unit += 1 }
  return `${value < 10 && unit ? value.toFixed(1) : Math.round(value)} ${units[unit]}`
}

// Each task name has one colour throughout the page. The eight colours are assigned in order of appearance, then reused.
const colours = new Map()
export function colour(name) {
  if (!colours.has(name)) colours.set(name, colours.size % 8)
  return colours.get(name)
}
export const kinds = () => [...colours.keys()]
