package authority

import (
	"context"
	"fmt"

	"tidal/node/api"
	"tidal/node/kit/shelltext"
	"tidal/pki"
)

// UpdateConfigured has a member write the certificates in use into its outdated configured files. It
// does nothing unless the member has the directory's bundle, which it sends once more for that purpose.
func (c Courier) UpdateConfigured(ctx context.Context, m *Member) error {
	if len(m.Certificates.OutdatedFiles()) == 0 {
		return nil
	}
	adds, drops, err := c.bundleChange(m)
	if err != nil || adds || len(drops) > 0 {
		return err
	}
	return c.sendBundle(ctx, m)
}

// FilesToCopy says which files the operator must copy before a member can start on an empty data directory.
func (c Courier) FilesToCopy(m *Member) []string {
	sources := map[string]string{
		api.SettingCert: shelltext.Quote(pki.NodeFiles(c.Dir, m.Folder()).Cert),
		api.SettingCA:   shelltext.Quote(BundleFile(c.Dir)),
	}
	if len(m.Certificates.Configured) == 0 {
		return []string{fmt.Sprintf("node %s does not report whether its configured files are current: copy %s over its %s, and %s over its %s",
			m.Node, sources[api.SettingCert], api.SettingCert, sources[api.SettingCA], api.SettingCA)}
	}

	var steps []string
	if problem := m.Certificates.Problem; problem != "" {
		steps = append(steps, fmt.Sprintf("node %s could not start from its configured files: %s", m.Node, problem))
	}
	for _, file := range m.Certificates.OutdatedFiles() {
		step := fmt.Sprintf("node %s has an outdated %s: copy %s to %s on that node", m.Node, file.Setting, sources[file.Setting], shelltext.Quote(file.Path))
		if file.Problem != "" {
			step += " (the node cannot write it: " + file.Problem + ")"
		}
		steps = append(steps, step)
	}
	return steps
}
