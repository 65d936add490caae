package provision

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

// resolveScript prints those of some host names that a machine cannot resolve.
func resolveScript(names []string) string {
	var script strings.Builder
	script.WriteString("command -v getent >/dev/null || exit 0\n")
	for _, name := range names {
		fmt.Fprintf(&script, "getent ahosts %[1]s >/dev/null || getent hosts %[1]s >/dev/null || echo %[1]s\n", shelltext.Quote(name))
	}
	return script.String()
}

// checkResolves returns an error unless this machine resolves a host's name, and the host resolves the names of all
// nodes. A login proves neither, because ssh also takes names that nobody else knows.
func (j *job) checkResolves(ctx context.Context, h *host, nodes []string) error {
	refuse := func(where, name string) error {
		return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s: %s cannot resolve %s, and nothing was changed", h, where, name)),
			"HOST must be a name or an address that all nodes and clients can dial; give a name that only ssh knows as --ssh ID=NAME")
	}
	if _, err := j.resolve(ctx, h.names[0]); err != nil {
		return cmp.Or(ctx.Err(), refuse("this machine", h.names[0]))
	}

	names := slices.DeleteFunc(slices.Clone(nodes), func(name string) bool { return net.ParseIP(name) != nil })
	if len(names) == 0 {
		return nil
	}
	unknown, err := h.run(ctx, "resolve the nodes' names", resolveScript(names))
	if err != nil || strings.TrimSpace(unknown) == "" {
		return err
	}
	return refuse("its machine", strings.Join(strings.Fields(unknown), ", "))
}

// dialled returns the names under which the hosts' nodes are dialled.
func (all Hosts) dialled() (names []string) {
	for _, h := range all {
		names = append(names, h.names[0])
	}
	return names
}

// checkPermitted returns an error unless a root may sign for the hosts' names.
func (all Hosts) checkPermitted(root *x509.Certificate) error {
	for _, h := range all {
		if _, err := pki.NodeNames(root, h.names); err != nil {
			return fmt.Errorf("%s: %w", h, err)
		}
	}
	return nil
}

// addNames gives the running nodes of an earlier run those of their names that they lack.
func (j *job) addNames(ctx context.Context, cl Cluster, all Hosts, dir string, automatic bool) error {
	r, err := authority.ReadRegistry(ctx, cl)
	if err != nil {
		return err
	}

	for _, h := range all {
		if !automatic {
			if err = h.refuseMissingNames(dir); err != nil {
				return err
			}
			continue
		}

		i := slices.IndexFunc(r.Enrolled, func(e api.Enrolment) bool { return e.Key != "" && api.NodeOf(e.Identity) == h.id })
		if i < 0 {
			continue
		}
		missing := slices.DeleteFunc(slices.Clone(h.names), func(name string) bool { return slices.Contains(r.Enrolled[i].Names, name) })
		if len(missing) == 0 {
			continue
		}

		if _, err = authority.ChangeNames(ctx, cl, api.NameChange{Node: h.id, Add: missing}, authority.FollowTimeout); err != nil {
			return fmt.Errorf("%s: %w", h, err)
		}
		j.progress(h, "is also "+strings.Join(missing, ", "))
	}
	return nil
}

// refuseMissingNames returns an error if a node's certificate in the directory lacks one of its names.
func (h *host) refuseMissingNames(dir string) error {
	c, err := pki.ReadCert(pki.NodeFiles(dir, h.id).Cert)
	if err != nil {
		return nil //nolint:nilerr // another directory has signed it
	}
	for _, name := range h.names {
		if c.VerifyHostname(name) != nil && !slices.Contains(c.DNSNames, name) {
			return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("%s: the node has run, and its certificate lacks the name %s", h, name)),
				"docs/deploy/servers.md adds a name to certificates in files")
		}
	}
	return nil
}
