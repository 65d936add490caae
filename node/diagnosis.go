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

// configStatus implements health.Options.Config. It returns the configuration keys whose values
// would change at the next start, and any problem that the next start would run into. Any client
// may poll it, so unlike checkNextConfig it does not bind or dial any address.
func (n *node) configStatus() (changed []string, problem string) {
	if n.o.NextConfig == nil {
		return nil, ""
	}
	next, err := n.o.NextConfig()
	if err != nil {
		// The file may have a key that only the installed binary knows, and that binary reads it next.
		if installed := n.nextStart.Report(""); installed.Differs && installed.Problem == "" {
			return nil, ""
		}
		return nil, err.Error()
	}

	for _, key := range config.Keys() {
		if key.Value(next) != key.Value(n.o.Config) {
			changed = append(changed, key.Name)
		}
	}

	err = n.checkDisk(next)
	if err == nil && len(changed) > 0 {
		err = n.checkIdentity(next)
	}

	// Check the TLS files even if the configuration is unchanged, because they can become unusable
	// while their content stays the same, for example by chmod 644. Skip the check if the same
	// files have failed to reload, because the certificates' report already shows that problem.
	certificates := n.certs.Report()
	reported := len(changed) == 0 && certificates != nil && certificates.Problem != ""
	if err == nil && !reported {
		err = checkKeys(next)
	}
	if err != nil {
		return changed, err.Error()
	}
	return changed, ""
}
