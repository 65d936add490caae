package cluster

import (
	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
)

func (a *app) clusterRecoverCommand() *cli.Command { return console.Unavailable("recover") }
