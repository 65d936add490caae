package certs

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/authority"
	"tidal/node/api"
	"tidal/pki"
)

// Warnings returns the problems of the nodes' certificates that need an operator's attention.
func Warnings(nodes []api.Node, now time.Time) []string {
	var out []string
	var roots, sharing []string
	differ := false
	for _, n := range nodes {
		c := n.Certificates
		if c == nil {
			continue
		}
		left := c.NotAfter.Sub(now)
		file, _ := authority.NodeFolder(c.Identity)
		if file == pki.Shared {
			sharing = append(sharing, n.Node)
		}
		switch {
		case left <= 0:
			out = append(out, fmt.Sprintf("node %s: its certificate expired at %s: %s", n.Node, c.NotAfter.Format(time.RFC3339), renewAdvice(c)))
		case c.Due:
			out = append(out, fmt.Sprintf("node %s: its certificate is due, and expires in %s: %s", n.Node, leftText(left), renewAdvice(c)))
		}
		if c.Problem != "" {
			out = append(out, fmt.Sprintf("node %s: it cannot use its certificate files, and keeps the previous certificates: %s", n.Node, c.Problem))
		}
		var trusts []string
		for _, r := range c.Roots {
			trusts = append(trusts, r.Fingerprint)
			if r.NotAfter.Before(now.Add(30 * 24 * time.Hour)) {
				out = append(out, fmt.Sprintf("node %s: the trusted root %s expires at %s", n.Node, r.Subject, r.NotAfter.Format(time.RFC3339)))
			}
		}
		slices.Sort(trusts)
		if roots != nil && !slices.Equal(roots, trusts) {
			differ = true
		}
		roots = trusts
	}
	if len(sharing) > 0 {
		out = append(out, fmt.Sprintf("shared certificates are in use (nodes %s): their keys can impersonate any node; tidal certs gen without --shared-leaf creates one for each node",
			strings.Join(sharing, ", ")))
	}
	if differ {
		out = append(out, "the nodes do not trust the same roots: tidal certs reload shows how many each has")
	}
	return out
}

// renewAdvice returns the way to renew a node's certificate.
func renewAdvice(c *api.Certificates) string {
	if !slices.ContainsFunc(c.Roots, func(r api.Root) bool { return strings.HasPrefix(r.Subject, "tidal ") }) {
		return "renew it at its authority"
	}
	if digits := keyDigits(c.Serial); digits != "" && strings.HasPrefix(c.Key, digits) {
		return "it has failed to renew itself"
	}
	folder, _ := authority.NodeFolder(c.Identity)
	return "tidal certs renew node/" + folder
}
