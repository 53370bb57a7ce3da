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

export const clockTime = (moment) => new Date(moment * 1000).toLocaleTimeString()

// Each name on the page has one colour, which no other name has. The names that find none free share OTHER.
export const OTHER = 'other'
const COLOURS = [0, 1, 2, 3, 4, 5, 6, 7]
const colours = new Map()
let used = new Set()

export function colour(name) {
  used.add(name)
  const free = name && !colours.has(name) ? COLOURS.find((each) => ![...colours.values()].includes(each)) : undefined
  if (free !== undefined) colours.set(name, free)
  return colours.get(name) ?? OTHER
}

// Return the legend as [colour, text]. A name that has not been shown since the last call gives up its colour.
export function takeLegend() {
  const hasOthers = [...used].some((name) => !colours.has(name))
  for (const name of colours.keys()) if (!used.has(name)) colours.delete(name)
  used = new Set()
  return [...[...colours].map(([name, index]) => [index, name]), ...(hasOthers ? [[OTHER, 'others']] : [])]
}
