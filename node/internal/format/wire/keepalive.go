package wire

import "time"

// A client asks for signs of life with the header Keep-Alive, which holds for one connection. So a reverse proxy, which may
// take an interim response for the final one, does not pass the wish on.
const (
	HeaderKeepAlive = "Keep-Alive"
	// KeepAliveWanted is that header's value in a request, and in the responses of a node that has received it.
	KeepAliveWanted = "tidal-heartbeat"
	// KeepAliveApart is its value in an interim response of a node that is cut off from its cluster.
	KeepAliveApart = "tidal-apart"
	// KeepAliveReceived is its value in the other interim responses once the request's body has arrived.
	KeepAliveReceived = "tidal-received"

	HeartbeatEvery      = 500 * time.Millisecond // before a response
	WatchHeartbeatEvery = time.Second            // between the lines of a watch
)

// PreferMinimal is a value of the header Prefer. It reduces a node's local status to what a client needs to choose a node.
const PreferMinimal = "return=minimal"
