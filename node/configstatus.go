package node

import (
	"tidal/node/config"
)

// configStatus implements health.Options.Config. Any client may poll it, so it tries no address.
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
		err = n.checkIdentity(next)
	}
	// The keys can become unusable although no file's content has changed, for example by chmod 644.
	// Files that have failed to reload are a finding of their own.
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
