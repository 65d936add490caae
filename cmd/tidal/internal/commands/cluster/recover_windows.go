package cluster

import (
	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
)

func (a *app) clusterRecoverCommand() *cli.Command { return shell.Unavailable("recover") }
