// The postgres.js client of drivers.py: writer_postgres.js MODULE URL. It has only the mode `busy`.
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

async function write() {
  const { default: postgres } = await import(process.argv[2]);
  const sql = postgres(process.argv[3]);
  for (let last = null; ; await sleep(100)) {
    try {
      const [{ epoch }] = await sql.unsafe(process.env.INSERT);
      if (epoch !== last) console.log(`busy ${last = epoch}`);
    } catch (error) {
      console.error(`busy: ${error}`);
    }
  }
}

write();
