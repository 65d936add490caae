package authority

import (
	"strings"

	"tidal/node/kit/shelltext"
	"tidal/roll/contexts"
)

// ClusterFlags returns the flags that select a cluster in a printed `tidal certs` command. Without
// them, the command would go to the current context, which may be another cluster.
func ClusterFlags(t contexts.Target) string {
	switch {
	case t.Name != "":
		return "--cluster " + shelltext.Quote(t.Name)
	case len(t.Endpoints) > 0:
		return shelltext.Join([]string{"--endpoint", strings.Join(t.Endpoints, ","), "--ca", t.CA, "--cert", t.Cert, "--key", t.Key})
	}
	return "--cluster CONTEXT"
}
