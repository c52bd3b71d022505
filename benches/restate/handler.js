// Restate's counterpart of the counter in src/host.rs. Its one argument is the port.
const http2 = require("node:http2");
const restate = require("@restatedev/restate-sdk");

const counters = restate.object({
  name: "counters",
  handlers: {
    async add(context) {
      const count = ((await context.get("count")) ?? 0) + 1;
      context.set("count", count);
      return count;
    },
  },
  // Quorate keeps no record of a finished call either.
  options: { journalRetention: 0 },
});

http2
  .createServer(restate.createEndpointHandler({ services: [counters] }))
  .listen(Number(process.argv[2]), "127.0.0.1");
