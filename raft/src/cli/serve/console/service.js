
// The console of a service that brings no pages of its own.

TILES.splice(4, 0, ["Pending timers", (now) => sum(now, "traitwire_server_timers_pending"), number]);
start([clusterPage, dataPage, timersPage, eventsPage]);
