package recipe

import (
	"context"
	"time"
)

func shellTemplate(command string) Template { return Template{words: []string{command}, shell: true} }

// Value returns the value of a placeholder, such as "host", for the given node. It returns "" if
// the node has no such value.
func (c *Config) Value(node, placeholder string) string {
	m, err := c.member(node)
	if err != nil {
		return ""
	}
	return m.vars[placeholder]
}

// CheckCommand checks a command that is meant for RunForNode. It fails if the command uses a
// placeholder for which some node has no value.
func (c *Config) CheckCommand(command string) error {
	var p problems
	p.checkForEachNode("", c, nil, shellTemplate(command).check)
	if len(p.all) > 0 {
		return p.all[0]
	}
	return nil
}

// RunForNode runs a shell command that does not come from the cluster's Config, such as a roll's
// condition. The command gets the same placeholders and environment as a probe of the given node.
// If it fails, the error is a *roll.CommandError.
func (c *Cluster) RunForNode(ctx context.Context, node, command string, limit time.Duration) (stdout string, _ error) {
	m, err := c.Config.member(node)
	if err != nil {
		return "", err
	}
	return c.run(ctx, shellTemplate(command), m.vars, limit, "TIDAL_NODE="+node)
}
