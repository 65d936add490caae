//go:build unix

package main

import (
	"os"

	"tidal/cmd/tidal/dev"
	"tidal/cmd/tidal/rolls"
	"tidal/cmd/tidal/serve"
)

func (a *app) serverCommands() serverCommands {
	return serverCommands{
		serve:  serve.Command(a.App, a.faults),
		dev:    dev.Command(a.App),
		config: serve.ConfigCommand(a.App, rolls.CheckContext),
		debug:  serve.DebugCommand(a.App),
	}
}

func lookupEnv(name string) (string, bool) { return os.LookupEnv(name) }
