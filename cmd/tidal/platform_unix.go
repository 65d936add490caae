//go:build unix

package main

import (
	"os"

	"tidal/cmd/tidal/internal/commands/dev"
	"tidal/cmd/tidal/internal/commands/proxy"
	"tidal/cmd/tidal/internal/commands/serve"
)

func (a *app) serverCommands() serverCommands {
	return serverCommands{
		serve:  serve.Command(a.App, a.faults),
		proxy:  proxy.Command(a.App),
		dev:    dev.Command(a.App),
		config: serve.ConfigCommand(a.App),
		debug:  serve.DebugCommands(a.App),
	}
}

func lookupEnv(name string) (string, bool) { return os.LookupEnv(name) }
