package examples

import _ "embed" // for the units

// NodeService is the systemd unit tidal.service, which the packages install.
//
//go:embed systemd/tidal.service
var NodeService string

// NodeSocket is the systemd unit tidal.socket, which the packages install.
//
//go:embed systemd/tidal.socket
var NodeSocket string
