// A Socket.IO server with the Redis adapter, and one client of it. The server broadcasts; the client records what it gets from all servers.
const { createAdapter } = require("@socket.io/redis-adapter");
const { Server } = require("socket.io");
const { io: connectClient } = require("socket.io-client");
const { complain, connect, record } = require("./common");

// The adapter does not look at what becomes of its PUBLISH.
process.on("unhandledRejection", complain);

const pair = [connect(process.env.URL), connect(process.env.URL)];
pair.forEach((one) => one.on("ready", () => pair.every(({ status }) => status === "ready") && record("up")));
pair[1].on("ready", () => pair[1].once("close", () => record("closed")));
// The adapter publishes within `emit`.
let published;
const publish = pair[0].publish.bind(pair[0]);
pair[0].publish = (...args) => (published = publish(...args));
const http = require("http").createServer();
const server = new Server(http, { adapter: createAdapter(...pair) });

http.listen(0, "127.0.0.1", () => {
  const client = connectClient(`http://127.0.0.1:${http.address().port}`, { transports: ["websocket"] });
  client.on("news", (sender, number) => record("got", sender, number));
  let number = 0;
  setInterval(() => {
    record("sent", ++number);
    server.emit("news", process.env.WORKER, number);
    published.catch(complain);
    const sent = number;
    published.then(() => "OK", (error) => error.message).then((answer) => record("answered", sent, answer));
  }, 50);
  setInterval(() => server.fetchSockets().then((sockets) => record("sockets", sockets.length), complain), 500);
});
