package certrules

import "time"

// RecentClient is the time for which a client counts as in use after its last handshake. It covers nightly jobs.
const RecentClient = 25 * time.Hour
