package certs

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/authority"
	"tidal/node/api"
	"tidal/node/unstable/certrules"
	"tidal/pki"
)

// Warnings returns the problems of the nodes' certificates that need an operator's attention.
func Warnings(nodes []api.Node, now time.Time) []string {
	var out []string
	var roots, sharing []string
	differ, holders := false, map[string]string{} // nodes by key
	for _, n := range nodes {
		c := n.Certificates
		if c == nil {
			continue
		}
		file, _ := authority.NodeFolder(c.Identity)
		if file == pki.Shared {
			sharing = append(sharing, n.Node)
		}
		out = append(out, ownWarnings(n.Node, c, now)...)
		if other := holders[c.Key]; other != "" && c.Key != "" && file != pki.Shared {
			out = append(out, fmt.Sprintf("nodes %s and %s have the same key, so revoking one would cut off both: give one a new key", other, n.Node))
		}
		holders[c.Key] = n.Node
		var trusts []string
		for _, r := range c.Roots {
			trusts = append(trusts, r.Fingerprint)
			if text := rootWarning(&r, now); text != "" && !slices.Contains(out, text) {
				out = append(out, text)
			}
		}
		slices.Sort(trusts)
		if roots != nil && !slices.Equal(roots, trusts) {
			differ = true
		}
		roots = trusts
	}
	if len(sharing) > 0 {
		out = append(out, fmt.Sprintf("shared certificates are in use (nodes %s): their keys can impersonate any node; tidal certs gen without --wildcard and --shared-leaf creates one for each node",
			strings.Join(sharing, ", ")))
	}
	if differ {
		out = append(out, "the nodes do not trust the same roots: tidal certs reload shows how many each has")
	}
	return out
}

// ownWarnings returns the problems of one node's certificate.
func ownWarnings(node string, c *api.Certificates, now time.Time) (out []string) {
	left := c.NotAfter.Sub(now)
	file, _ := authority.NodeFolder(c.Identity)
	switch {
	case left <= 0:
		out = append(out, fmt.Sprintf("node %s: its certificate expired at %s: %s", node, c.NotAfter.Format(time.RFC3339), renewAdvice(c)))
	case c.Due:
		out = append(out, fmt.Sprintf("node %s: its certificate is due, and expires in %s: %s", node, leftText(left), renewAdvice(c)))
	}
	if c.Problem != "" {
		out = append(out, fmt.Sprintf("node %s: it cannot use its certificate files, and keeps the previous certificates: %s", node, c.Problem))
	}
	if c.Condemned {
		out = append(out, fmt.Sprintf("node %s: its key is revoked, and works until the node has another: an automatic certificate gets one by itself, "+
			"and one in files by `tidal certs renew node/%s --rekey`", node, file))
	}
	return out
}

// rootWarning returns the warning about a root that ends soon, or "".
func rootWarning(r *api.Root, now time.Time) string {
	margin, advice := 30*24*time.Hour, ""
	if strings.HasPrefix(r.Subject, "tidal ") {
		margin, advice = certrules.RootMargin, ": `tidal certs rotate` replaces it"
	}
	if r.NotAfter.Sub(now) >= margin {
		return ""
	}
	return fmt.Sprintf("the trusted root %s expires at %s%s", r.Subject, r.NotAfter.Format(time.RFC3339), advice)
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
