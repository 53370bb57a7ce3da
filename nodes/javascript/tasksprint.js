// A single-file SDK for nodes and schedulers in JavaScript. It needs only Node.js 26 or newer.
//
//     const { node, scheduler, file } = require('./tasksprint.js')
//
//     node({                                    // Each function is a task, and may be async.
//       square({ number }, inputs, task) {      // It gets its args, its prerequisites in order, and a task object.
//         return { value: number * number }     // Each piece is a JSON value, or file('name') in task.folder.
//       },
//     })
//
//     scheduler({
//       ordered: true,                          // Outcomes arrive in start order, without client or timer events.
//       init(job, args) {
//         job.state.left = 10                   // Keep all state in job.state as plain JSON, so that it can be saved.
//         for (let number = 0; number < 10; number++) job.startTask('square', { number }, { keys: ['value'] })
//       },
//       taskDone(job, task, values) {
//         if (--job.state.left === 0) job.finish({ last: values.value })
//       },
//       // The other handlers are taskFailed(job, task, error), clientJoined(job, client), clientDead(job, client),
//       // timer(job, name), and message(job, value), which receives `tasksprint send JOB JSON`.
//     })
//
// A task object has:
//   number, attempt, folder        The task's number, its attempt number, and its own directory.
//   seed, random()                 The task's seed as a BigInt, and random numbers in [0, 1) derived from it.
//   cancelled                      Whether the task has been cancelled.
//   progress(fraction, bytesRead)  Reports how much is done, and how many more input bytes were processed.
//   checkpoint(state), restored    Saves a JSON value or file('name'). The next attempt finds it in `restored` (else null).
//   log(text)                      Writes to the job's log, as console.log does.
// An input that is a file is an object with a `path`.
//
// A job object has:
//   startTask(name, args, options)  Starts a task and returns { number, name, piece(key) }. The options are
//                                   `prerequisites` and the keys of OPTIONS below.
//   killTask(task), release(task)   Cancels a task, or allows its result to be deleted.
//   finish(values, files)           Ends the job successfully.
//   fail(error)                     Ends the job as failed.
//   publish(value)                  Sends an intermediate value to the commands that are following the job.
//   setTimer(name, seconds)         Calls the `timer` handler after a delay.
//   random(), now, state            Seeded random numbers, the cluster time in seconds, and the scheduler's state.
'use strict'

const { inspect } = require('node:util')

const VERSION = 1
const PART_ACTIONS = 1000 // The most actions in one part of an answer.
const PART_BYTES = 200 << 10
const PROGRESS_MS = 100

const send = (message) => process.stdout.write(JSON.stringify(message) + '\n')
const file = (name) => ({ $file: name })

// Return the value, or throw a TypeError if sending it as JSON would silently change it. `where` names it in errors.
function checked(value, where) {
  if (typeof value === 'number') {
    if (!Number.isFinite(value)) throw new TypeError(`${where} is ${value}, which is not valid JSON: send it as a string`)
    if (Number.isInteger(value) && !Number.isSafeInteger(value))
      throw new TypeError(`${where} is an integer beyond 2^53: send it as a string`)
  } else if (Array.isArray(value)) {
    value.forEach((each, place) => checked(each, `${where}[${place}]`))
  } else if (value !== null && typeof value === 'object' && typeof value.toJSON !== 'function') {
    for (const key of Object.keys(value)) checked(value[key], `${where}.${key}`)
  } else if (['undefined', 'function', 'symbol', 'bigint'].includes(typeof value)) {
    throw new TypeError(`${where} is ${typeof value}, which is not valid JSON`)
  }
  return value
}

// A seeded generator of random numbers in [0, 1), using the sfc32 algorithm.
class Random {
  constructor(seed) {
    this.words = [Number(seed & 0xffffffffn) | 0, Number(seed >> 32n) | 0, 0x9e3779b9 | 0, 1]
    for (let round = 0; round < 12; round++) this.next()
  }

  next() {
    let [a, b, c, d] = this.words
    const sum = (((a + b) | 0) + d) | 0
    this.words = [b ^ (b >>> 9), (c + (c << 3)) | 0, (((c << 21) | (c >>> 11)) + sum) | 0, (d + 1) | 0]
    return (sum >>> 0) / 4294967296
  }
}

// Call `take` with each message on stdin, and exit at the end of the input.
function readLines(take) {
  let rest = []
  process.stdin.setEncoding('utf8')
  process.stdin.on('data', (data) => {
    const lines = data.split('\n')
    for (const line of lines.slice(0, -1)) {
      const whole = rest.length ? rest.join('') + line : line
      rest = []
      if (whole) take(parsed(whole))
    }
    if (lines.at(-1)) rest.push(lines.at(-1))
  })
  process.stdin.on('end', () => process.exit(0))
}

function parsed(line) {
  let message = null
  try {
    message = JSON.parse(line)
  } catch {
    // The check below reports the error.
  }
  if (message === null || typeof message !== 'object' || Array.isArray(message)) refuse(`received a line that is not a JSON object: ${line.slice(0, 100)}`)
  return message
}

function refuse(text) {
  process.stderr.write(`${text}\n`)
  process.exit(2)
}

// Return the value of a prerequisite or checkpoint, or { path } if it is a file.
const content = (each) => ('$file' in each ? { path: each.$file } : each.value)

const printed = (words) => words.map((word) => (typeof word === 'string' ? word : inspect(word))).join(' ')

// ---- nodes ---------------------------------------------------------------------------------------

function node(tasks) {
  const runs = []
  const cancelled = new Set()
  let current = null
  let over = false // Set by `bye`. The node exits once the queued runs are finished.

  class Task {
    constructor(run) {
      Object.assign(this, { number: run.task, attempt: run.attempt ?? 0, folder: run.folder })
      this.seed = BigInt(`0x${run.seed ?? '0'}`)
      this.restored = run.checkpoint ? content(run.checkpoint) : null
      this.read = 0
      this.reportedAt = 0
    }

    get cancelled() {
      return cancelled.has(`${this.number}.${this.attempt}`)
    }

    random() {
      this.source ??= new Random(this.seed)
      return this.source.next()
    }

    progress(fraction, bytesRead = 0) {
      this.read += bytesRead
      if (Date.now() - this.reportedAt < PROGRESS_MS) return
      this.reportedAt = Date.now()
      send({ type: 'progress', task: this.number, ...(fraction === undefined ? {} : { fraction }), read: this.read })
    }

    checkpoint(state) {
      const kept = state !== null && typeof state === 'object' && '$file' in state ? state : { value: checked(state, 'the checkpoint') }
      send({ type: 'checkpoint', task: this.number, ...kept })
    }

    log(text) {
      send({ type: 'log', task: this.number, text: String(text) })
    }
  }

  console.log = (...words) => (current ? current.log(printed(words)) : send({ type: 'log', text: printed(words) }))

  async function work() {
    while (runs.length) {
      const run = runs[0]
      current = new Task(run)
      let answer
      try {
        if (current.cancelled) throw new Error('cancelled')
        if (!Object.hasOwn(tasks, run.name))
          throw new Error(`this node has no task '${run.name}'; it has: ${Object.keys(tasks).join(', ')}`)
        const inputs = (run.inputs ?? []).map(content)
        let result = tasks[run.name](run.args ?? {}, inputs, current)
        if (typeof result?.then === 'function') result = await result
        answer = { type: 'done', task: run.task, result: checked(result ?? {}, 'the result') }
        if (current.read) answer.read = current.read
      } catch (error) {
        answer = { type: 'failed', task: run.task, error: String(error?.message ?? error), trace: String(error?.stack ?? '') }
      }
      cancelled.delete(`${run.task}.${run.attempt ?? 0}`)
      current = null
      runs.shift()
      send(answer)
    }
    if (over) process.exit(0)
  }

  readLines((message) => {
    if (message.type === 'hello') send({ type: 'ready', version: VERSION, tasks: Object.keys(tasks) })
    else if (message.type === 'run') {
      if (runs.push(message) === 1) setImmediate(work) // First read the rest of this chunk, which may cancel the run.
    } else if (message.type === 'cancel') {
      if (runs.some((run) => run.task === message.task && run.attempt === message.attempt))
        cancelled.add(`${message.task}.${message.attempt}`)
    } else if (message.type === 'bye') {
      over = true
      if (!runs.length) process.exit(0)
    } else refuse(`received a message of the unknown type '${message.type}'`)
  })
}

// ---- schedulers ----------------------------------------------------------------------------------

// The options of startTask, and their names in the scheduler protocol.
const OPTIONS = {
  keys: 'keys', cores: 'cores', memory: 'memory', gpus: 'gpus', labels: 'labels', retries: 'retries', timeout: 'timeout_s',
  sideEffects: 'side_effects', cache: 'cache', replicas: 'replicas', quorum: 'quorum', sameProcessor: 'same_processor',
  limit: 'limit',
}

class Job {
  constructor(seed, hasLimits) {
    this._hasLimits = hasLimits
    this.state = {}
    this.now = 0
    this._source = new Random(seed)
    this._next = 1
    this._actions = []
  }

  random() {
    return this._source.next()
  }

  startTask(name, args = null, options = {}) {
    const action = { action: 'start_task', task: this._next, name, args: checked(args, 'args') }
    for (const [key, value] of Object.entries(options)) {
      if (key === 'prerequisites') action.prerequisites = value
      else if (Object.hasOwn(OPTIONS, key)) action[OPTIONS[key]] = value
      else throw new TypeError(`startTask has no option '${key}'; it has: prerequisites, ${Object.keys(OPTIONS).join(', ')}`)
    }
    if (action.limit && !this._hasLimits) throw new Error("this coordinator would ignore the option 'limit': upgrade it")
    this._actions.push(action)
    return taskOf(this._next++, name)
  }

  killTask(task) {
    this._actions.push({ action: 'kill_task', task: task.number })
  }

  release(task) {
    this._actions.push({ action: 'release', task: task.number })
  }

  setTimer(name, seconds) {
    this._actions.push({ action: 'set_timer', name, delay_s: seconds })
  }

  // `files` is a list of pieces, or an object that names them, such as { 'table.csv': task.piece('csv') }.
  finish(values = null, files = []) {
    this._actions.push({ action: 'finish', values: checked(values, 'values'), files })
  }

  publish(value) {
    this._actions.push({ action: 'publish', value: checked(value, 'value') })
  }

  fail(error) {
    this._actions.push({ action: 'fail', error: String(error) })
  }
}

const taskOf = (number, name) => ({ number, name, piece: (key) => [number, key] })

const EVENTS = {
  init: (handlers, job, event) => handlers.init(job, event.args ?? {}),
  task_done: (handlers, job, event) => handlers.taskDone?.(job, taskOf(event.task, event.name), event.values),
  task_failed: (handlers, job, event) => {
    if (handlers.taskFailed) handlers.taskFailed(job, taskOf(event.task, event.name), event.error)
    else job.fail(`${event.name} (task ${event.task}) failed: ${event.error}`)
  },
  client_joined: (handlers, job, event) => handlers.clientJoined?.(job, event.client),
  client_dead: (handlers, job, event) => handlers.clientDead?.(job, event.client),
  message: (handlers, job, event) => handlers.message?.(job, event.value),
  timer: (handlers, job, event) => handlers.timer?.(job, event.name),
}

// Split one event's actions into chunks. The split depends only on these actions, because every instance of the
// scheduler must split them at the same places.
function cut(seq, actions) {
  const pieces = [{ seq, actions: [], bytes: 0 }]
  for (const action of actions) {
    const bytes = Buffer.byteLength(JSON.stringify(action))
    const last = pieces.at(-1)
    if (last.actions.length && (last.actions.length === PART_ACTIONS || last.bytes + bytes > PART_BYTES))
      pieces.push({ seq, actions: [action], bytes })
    else {
      last.actions.push(action)
      last.bytes += bytes
    }
  }
  return pieces
}

function scheduler(handlers) {
  let job = null
  console.log = (...words) => process.stderr.write(`${printed(words)}\n`) // Stdout is reserved for the protocol.

  function answer(events) {
    const pieces = []
    for (const event of events) {
      job.now = event.now / 1000
      job._actions = []
      const handle = EVENTS[event.event]
      if (handle) handle(handlers, job, event)
      pieces.push(...cut(event.seq, job._actions))
    }
    let part = []
    for (const piece of pieces) {
      const count = part.reduce((sum, each) => sum + each.actions.length, piece.actions.length)
      const bytes = part.reduce((sum, each) => sum + each.bytes, piece.bytes)
      if (part.length && (count > PART_ACTIONS || bytes > PART_BYTES)) {
        send({ answers: part.map(({ seq, actions }) => ({ seq, actions })), more: true })
        part = []
      }
      if (piece.actions.length || piece === pieces.at(-1)) part.push(piece)
    }
    send({ answers: part.map(({ seq, actions }) => (actions.length ? { seq, actions } : { seq })), more: false })
  }

  readLines((message) => {
    if (message.type === 'hello') {
      job = new Job(BigInt(`0x${message.seed}`), message.limits)
      send({ ready: { version: VERSION, ordered: Boolean(handlers.ordered), save: true } })
    } else if ('events' in message) answer(message.events)
    else if ('restore' in message) {
      job.state = message.restore.state
      job._next = message.restore.next
      job._source.words = message.restore.random
    } else if ('save' in message) {
      try {
        send({ saved: { state: checked(job.state, 'job.state'), next: job._next, random: job._source.words } })
      } catch (error) {
        send({ saved: null, error: error.message })
      }
    } else if (message.type === 'bye') process.exit(0)
    else refuse(`received an unknown message: '${message.type ?? Object.keys(message)}'`)
  })
}

module.exports = { node, scheduler, file }
