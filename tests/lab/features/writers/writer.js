// The node-postgres client of drivers.py.
const { Pool } = require("pg");
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");

const wake = once(process.stdin, "data");

async function write(mode) {
  const pool = new Pool({ ...JSON.parse(process.argv[2]), password: process.env.PGPASSWORD });
  const complain = (error) => console.error(`${mode}: ${error}`);
  pool.on("error", complain);
  for (let last = null; ; await sleep(100)) {
    try {
      const { epoch } = (await pool.query(process.env.INSERT)).rows[0], first = last === null;
      if (epoch !== last) console.log(`${mode} ${last = epoch}`);
      if (first && mode === "idle") await wake;
      if (first && mode === "waiting") await pool.query(process.env.WAIT);
    } catch (error) {
      complain(error);
    }
  }
}

async function add(addend) {
  const pool = new Pool({ ...JSON.parse(process.argv[2]), password: process.env.PGPASSWORD });
  for (let number = 0; ; number++) {
    const answer = pool.query({ text: process.env.SUM + addend, values: [number], rowMode: "array" });
    console.log(`${addend} ${number} ${await answer.then(({ rows }) => rows[0][0], String)}`);
  }
}

process.env.MODES.split(" ").forEach((mode) => (mode.startsWith("+") ? add(mode) : write(mode)));
