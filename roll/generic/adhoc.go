package generic

import (
	"context"
	"time"
)

func shellTemplate(command string) Template { return Template{words: []string{command}, shell: true} }

// Value returns what a placeholder, such as "host", stands for on a node, or "" if it has none.
func (c *Config) Value(node, placeholder string) string {
	m, err := c.member(node)
	if err != nil {
		return ""
	}
	return m.vars[placeholder]
}

// CheckCommand fails if some node lacks the value of a placeholder in a command for RunForNode.
func (c *Config) CheckCommand(command string) error {
	var p problems
	p.checkForEachNode("", c, nil, shellTemplate(command).check)
	if len(p.all) > 0 {
		return p.all[0]
	}
	return nil
}

// RunForNode runs a shell command that is no part of the recipe, such as a roll's condition, with
// the placeholders and the environment of a probe. A failed command gives a *roll.CommandError.
func (c *Cluster) RunForNode(ctx context.Context, node, command string, limit time.Duration) error {
	m, err := c.Config.member(node)
	if err != nil {
		return err
	}
	_, err = c.run(ctx, shellTemplate(command), m.vars, limit, "TIDAL_NODE="+node)
	return err
}
