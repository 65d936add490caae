package node

import (
	"fmt"
	"strings"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/internal/ops/keyusage"
)

// diagnosis implements server.Diagnosis.
type diagnosis struct {
	*keyusage.Reporter

	n *node
}

func (d diagnosis) Traffic(client string) api.Traffic {
	return d.n.traffic.Report(d.n.rows.ClientWatches(), client)
}

func (d diagnosis) RecentLog() string { return d.n.logTail.Text() }

// Configuration returns the running configuration as text. Nothing has to be redacted, because the
// configuration holds only the names of the files that contain secrets.
func (d diagnosis) Configuration() string {
	var text strings.Builder
	for _, key := range config.Keys() {
		fmt.Fprintf(&text, "%s = %q\n", key.Name, key.Value(d.n.o.Config))
	}
	return text.String()
}
