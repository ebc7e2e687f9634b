// For the applications in JavaScript. children.py says what workers and producers do.
const fs = require("fs");
const Redis = require("ioredis");

exports.record = (...words) => fs.appendFileSync(process.env.RECORD, `${Date.now() / 1000} ${process.env.WORKER} ${words.join(" ")}\n`);

exports.complain = (error) => console.error(new Date().toISOString(), error.message);

// ioredis waits ever longer between attempts; nodes are back within seconds here.
exports.connect = (url, options) => new Redis(url, { retryStrategy: () => 200, ...options }).on("error", exports.complain);
