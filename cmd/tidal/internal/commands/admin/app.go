package admin

import "tidal/cmd/tidal/internal/shell"

// app is the receiver of the commands in this package.
type app struct{ shell.App }
