package node

import (
	"cmp"

	"tidal/node/config"
)

// configStatus implements health.Options.Config. Any client may poll it, so it tries no address, and opens the
// certificates only after a change.
func (n *node) configStatus() (changed []string, problem string) {
	if n.o.NextConfig == nil {
		return nil, ""
	}
	next, err := n.o.NextConfig()
	if err != nil {
		return nil, err.Error()
	}
	for _, key := range config.Keys() {
		if key.Value(next) != key.Value(n.o.Config) {
			changed = append(changed, key.Name)
		}
	}
	err = n.checkDisk(next)
	if err == nil && len(changed) > 0 {
		err = cmp.Or(n.checkIdentity(next), checkKeys(next))
	}
	if err != nil {
		return changed, err.Error()
	}
	return changed, ""
}
