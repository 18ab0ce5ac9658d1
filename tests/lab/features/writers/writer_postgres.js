// The postgres.js client of drivers.py: writer_postgres.js MODULE URL
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");

const wake = once(process.stdin, "data");

async function write(mode) {
  const { default: postgres } = await import(process.argv[2]);
  const sql = postgres(process.argv[3]);
  for (let last = null; ; await sleep(100)) {
    try {
      // Prepared, as a tagged template is, unless the string turns that off.
      const [{ epoch }] = await sql.unsafe(process.env.INSERT, [], { prepare: true, simple: false });
      const first = last === null;
      if (epoch !== last) console.log(`${mode} ${last = epoch}`);
      if (first && mode === "idle") await wake;
      if (first && mode === "waiting") await sql.unsafe(process.env.WAIT);
    } catch (error) {
      console.error(`${mode}: ${error}`);
    }
  }
}

// This driver has no timeout for a statement, so it only repeats.
async function writeUntilSuccess() {
  const { default: postgres } = await import(process.argv[2]);
  const sql = postgres(process.argv[3], { onnotice() {} });
  for (let number = 0; ; await sleep(100)) {
    try {
      await sql.unsafe(process.env.INSERT.replace("%d", () => "$1"), [number], { prepare: true });
      console.log(`${number++}`);
    } catch (error) {
      console.error(`impatient: ${error}`);
    }
  }
}

async function add(addend) {
  const { default: postgres } = await import(process.argv[2]);
  const sql = postgres(process.argv[3]);
  for (let number = 0; ; number++) {
    const answer = sql.unsafe(process.env.SUM + addend, [number], { prepare: true }).values();
    console.log(`${addend} ${number} ${await answer.then((rows) => rows[0][0], String)}`);
  }
}

for (const mode of process.env.MODES.split(" ")) {
  if (mode.startsWith("+")) add(mode);
  else if (mode === "impatient") writeUntilSuccess();
  else write(mode);
}
