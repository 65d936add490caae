package recipe

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"tidal/roll/internal/inputs"
	"tidal/roll/internal/system"
	"tidal/roll/pending"
	"tidal/roll/recipe/probed"
)

// RememberInputsIn names the folder in which PendingChanges keeps what it has seen. Call it before the first look.
func (c *Cluster) RememberInputsIn(folder string) { c.inputMemory.Folder = folder }

// PendingChanges returns what the restart of a running node would load. It logs in to the node's machine.
func (c *Cluster) PendingChanges(ctx context.Context, id string) pending.Look {
	if _, err := c.Config.member(id); err != nil {
		return inputs.Unread(err)
	}
	node := inputs.Node{ID: id, Machine: c.loginOf(id), Memory: &c.inputMemory}

	var source system.InputSource
	if c.Config.profile != nil {
		source, _ = c.builtIn().(system.InputSource)
	}
	if source == nil {
		return c.withoutSecrets(node.LookAtMain(ctx, inputs.Program{Describe: inputs.DescribeAny}))
	}
	return c.withoutSecrets(source.PendingChanges(ctx, node))
}

// withoutSecrets cleans the causes in a look, which may come from a server.
func (c *Cluster) withoutSecrets(look pending.Look) pending.Look {
	for i, cause := range look.Unread {
		look.Unread[i] = shortened(c.Config.secrets.hide(cause))
	}
	return look
}

// MayChangeFiles reports whether the restart is a command of the operator's own, which may also edit a node's files.
func (c *Config) MayChangeFiles() bool {
	bySystemd := regexp.MustCompile(`^\{ssh\} (sudo (-n )?)?systemctl (restart|start) \{unit\}$`)
	return !slices.ContainsFunc(c.restart.words, bySystemd.MatchString)
}

// DeliversTo reports whether a file on a node's machine belongs to one of the recipe's certificates.
func (c *Config) DeliversTo(node, file string) bool {
	return slices.ContainsFunc(c.Certificates(), func(certificate Certificate) bool {
		isFile := func(name string) bool { return inputs.ResolveIn(certificate.Dir, name) == file }
		return certificate.Node == node && slices.ContainsFunc(slices.Concat(certificate.CertFiles, certificate.KeyFiles, certificate.CAFiles), isFile)
	})
}

// addPending shows a node's pending changes. A roll without flags refuses them, so the node may not stop.
func addPending(out *probed.Node, look *pending.Look) {
	out.PendingChanges = slices.DeleteFunc(slices.Clone(look.Changes), func(change pending.Change) bool { return change.MadeBy != "" })
	out.RewrittenFiles = look.Rewritten
	out.ChangesUnknown = strings.Join(look.Unread, "; ")

	if len(out.PendingChanges) > 0 && out.MayStop != nil && *out.MayStop {
		out.MayStop = new(false)
		out.WhyNotStop = "it has pending changes"
	}
}
