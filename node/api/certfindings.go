package api

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/duration"
	"tidal/node/rules/finding"
	"tidal/pki/certrules"
)

// certificateFindings reports the certificates, keys and issuers that need an operator's attention.
func (o *Overview) certificateFindings() []Finding {
	var out []Finding
	var answered, certified []*LocalStatus
	for _, v := range o.Members {
		if v.Local == nil {
			continue
		}
		answered = append(answered, v.Local)
		out = append(out, concerning(v.Node, v.expiryFindings(o.At)...)...)
		if c := v.Local.Certificates; c != nil {
			certified = append(certified, v.Local)
			out = append(out, concerning(v.Node, c.findings(v.Node)...)...)
		}
	}
	return slices.Concat(out, renewalFindings(answered), clientFindings(answered, o.At), refusedClientFindings(answered),
		rootFindings(certified, o.At), keyFindings(certified))
}

// expiryFindings reports a node's certificate in three stages. It is advice once it is due, degrades
// the cluster within its margin, and is severe after its end.
func (v *MemberView) expiryFindings(now time.Time) []Finding {
	if v.Local.Certificate == nil {
		return nil
	}
	details := v.Local.Certificates
	remedy := ""
	if details != nil {
		remedy = ": " + details.renewalAdvice()
	}
	switch left := v.Local.Certificate.Sub(now); {
	case left <= 0:
		return []Finding{{Kind: finding.NodeCert, Severe: true, Text: fmt.Sprintf("the certificate of node %s has expired%s", v.Node, remedy)}}
	case left < v.Local.CertificateMargin():
		return []Finding{{Kind: finding.NodeCert, Text: fmt.Sprintf("the certificate of node %s expires in %s%s", v.Node, duration.Roughly(left), remedy)}}
	case details != nil && details.Due:
		return []Finding{advice(finding.NodeCert, "node %s: its certificate is due, and expires in %s%s", v.Node, duration.Roughly(left), remedy)}
	}
	return nil
}

func (c *Certificates) findings(node string) []Finding {
	var out []Finding
	if c.Problem != "" {
		// This is no mere advice: the node could not start again, and a roll refuses to stop it.
		text := fmt.Sprintf("node %s: it cannot use its certificate files, and keeps the previous certificates: %s", node, c.Problem)
		out = append(out, Finding{Kind: finding.CertFiles, Text: text})
	}
	for _, file := range c.OutdatedFiles() {
		source := certrules.BundleFile
		if file.Setting == SettingCert {
			source = "nodes/" + c.folder() + "/" + certrules.CertFile
		}
		out = append(out, advice(finding.CertFiles, "node %s: %s (%s) is outdated, and an empty data directory would bring it back into use: copy %s from the authority's folder over it",
			node, file.Path, file.Setting, source))
	}
	if c.Condemned {
		out = append(out, advice(finding.NodeCert, "node %s: its key is revoked, and works until the node has another: an automatic certificate gets one by itself, "+
			"and one in files by `tidal certs renew node/%s --rekey --cluster NAME`", node, c.folder()))
	}
	return out
}

// isShared reports whether the certificate is valid for every node of its cluster.
func (c *Certificates) isShared() bool { return strings.HasSuffix(c.Identity, "/node/*") }

// folder returns the name by which `tidal certs renew` knows the certificate.
func (c *Certificates) folder() string {
	if c.isShared() {
		return "_shared"
	}
	_, node, _ := strings.Cut(c.Identity, "/node/")
	return node
}

func madeByTidal(r Root) bool { return strings.HasPrefix(r.Subject, "tidal ") }

// renewalAdvice returns the way to renew a node's certificate.
func (c *Certificates) renewalAdvice() string {
	// The serial number of an automatic certificate ends with the start of its key's fingerprint.
	automatic := len(c.Serial) == MinSerial && strings.HasPrefix(c.Key, c.Serial[16:])
	switch {
	case !slices.ContainsFunc(c.Roots, madeByTidal):
		return "renew it at its authority"
	case automatic:
		return "it has failed to renew itself"
	}
	return "tidal certs renew node/" + c.folder() + " --cluster NAME"
}

// keyFindings reports the keys that more than one node can use. A certificate that all nodes share is a documented choice,
// and no finding. Beside nodes with keys of their own, it undoes what those are for.
func keyFindings(nodes []*LocalStatus) []Finding {
	var out []Finding
	var sharing []string
	holderOf := map[string]string{}
	for _, n := range nodes {
		key := n.Certificates.Key
		switch {
		case n.Certificates.isShared():
			sharing = append(sharing, n.Node)
		case key != "" && holderOf[key] != "":
			out = append(out, advice(finding.SharedKey, "nodes %s and %s have the same key, so revoking one would cut off both: give one a new key", holderOf[key], n.Node))
		}
		holderOf[key] = n.Node
	}
	if len(sharing) > 0 && len(sharing) < len(nodes) {
		out = append(out, advice(finding.SharedKey, "shared certificates are in use (nodes %s): their keys can impersonate any node; "+
			"tidal certs gen without --wildcard creates one for each node", strings.Join(sharing, ", ")))
	}
	return out
}

// rootFindings reports the roots that end soon, and nodes that trust different roots.
func rootFindings(nodes []*LocalStatus, now time.Time) []Finding {
	var out []Finding
	bundles := map[string]bool{}
	for _, n := range nodes {
		var fingerprints []string
		for _, root := range n.Certificates.Roots {
			fingerprints = append(fingerprints, root.Fingerprint)
			margin := 30 * 24 * time.Hour
			expiry := advice(finding.Roots, "the trusted root %s expires at %s", root.Subject, root.NotAfter.Format(time.RFC3339))
			if madeByTidal(root) {
				margin = certrules.RootMargin
				expiry.Text += ": `tidal certs rotate` replaces it"
			}
			if root.NotAfter.Sub(now) < margin && !slices.Contains(out, expiry) {
				out = append(out, expiry)
			}
		}
		slices.Sort(fingerprints)
		bundles[strings.Join(fingerprints, " ")] = true
	}
	if len(bundles) > 1 {
		out = append(out, advice(finding.Roots, "the nodes do not trust the same roots: tidal certs reload shows how many each has"))
	}
	return out
}

// renewalFindings reports what keeps automatic certificates from being renewed, or soon may.
func renewalFindings(nodes []*LocalStatus) []Finding {
	automatic := slices.DeleteFunc(slices.Clone(nodes), func(n *LocalStatus) bool { return n.Renewal == nil })
	var out []Finding
	for _, n := range automatic {
		if why := n.Renewal.Problem; why != "" {
			out = append(out, concerning(n.Node, advice(finding.Renewal, "node %s: its certificate cannot be renewed: %s", n.Node, why))...)
		}
		if why := n.Renewal.Unsaved; why != "" {
			out = append(out, concerning(n.Node, advice(finding.Renewal, "node %s: its renewed certificate is only in memory: %s", n.Node, why))...)
		}
	}
	issuerAnswers := slices.ContainsFunc(automatic, func(n *LocalStatus) bool { return n.Renewal.Issuer })
	if len(automatic) > 0 && !issuerAnswers {
		out = append(out, advice(finding.Renewal, "no node that answers is an issuer, so no certificate is renewed: start one, or run `tidal certs issuer add NODE`"))
	}
	if len(automatic) > 1 && automatic[0].Renewal.Issuers == 1 {
		out = append(out, advice(finding.Issuers, "the cluster has 1 issuer of certificates, and should have two or more: run `tidal certs issuer add NODE`"))
	}
	return out
}

// clientFindings reports the clients that use a certificate that is due.
func clientFindings(nodes []*LocalStatus, now time.Time) []Finding {
	var out []Finding
	for _, h := range DueClients(now, certrules.RecentClient, nodes...) {
		state := "is due, and expires in " + duration.Roughly(h.NotAfter.Sub(now))
		if now.After(h.NotAfter) {
			state = "expired at " + h.NotAfter.Format(time.RFC3339)
		}
		out = append(out, advice(finding.ClientCert, "client %s: its certificate %s", certrules.Holder(h.Identity), state))
	}
	return out
}
