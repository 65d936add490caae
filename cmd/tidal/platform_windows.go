package main

import (
	"os"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
)

// The Windows build has the client commands only, and links no part of the node.

func (a *app) serverCommands() serverCommands {
	return serverCommands{
		serve:  console.Unavailable("serve"),
		proxy:  console.Unavailable("proxy"),
		dev:    console.Unavailable("dev"),
		config: console.Unavailable("config"),
		debug:  []*cli.Command{console.Unavailable("identity"), console.Unavailable("state"), console.Unavailable("log")},
	}
}

// lookupEnv falls back on the user's profile for HOME, which Windows does not set.
func lookupEnv(name string) (string, bool) {
	value, ok := os.LookupEnv(name)
	if name == "HOME" && value == "" {
		return os.LookupEnv("USERPROFILE")
	}
	return value, ok
}

// levels returns no feature levels: this binary runs no node.
func levels() (api.Levels, error) { return api.Levels{}, nil }

// topFault returns no fault for `tidal top`.
func (a *app) topFault() string { return "" }
