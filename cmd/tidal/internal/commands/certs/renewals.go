package certs

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"tidal/cmd/tidal/internal/authority"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/pki"
)

// renewal is the state of a node's automatic certificate in `certs check`.
type renewal struct {
	Node string `json:"node"`

	api.RenewalStatus
}

func renewalsOf(all []*authority.Member) (out []renewal) {
	for _, m := range all {
		if m.Renewal != nil {
			out = append(out, renewal{m.Node, *m.Renewal})
		}
	}
	return out
}

// keyDigits returns the end of a serial number. In an automatic certificate it is the beginning of the key's fingerprint.
func keyDigits(serial string) string {
	if len(serial) != api.MinSerial {
		return ""
	}
	return serial[16:]
}

// superseded reports whether an entry of a directory is the former certificate of a node that renews itself.
func superseded(dir string, e *pki.Entry) bool {
	return e.Kind == "node" && isAutomatic(dir)
}

// isAutomatic reports whether a directory has the authority of a cluster with automatic certificates.
func isAutomatic(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, shell.TrustFile))
	return err == nil
}

func (a *app) printRenewals(all []renewal) error {
	if len(all) == 0 {
		return nil
	}
	var rows [][]string
	for _, r := range all {
		signs := "no"
		if r.Issuer {
			signs = "yes"
		}
		rows = append(rows, []string{r.Node, signs, cmp.Or(r.IssuedBy, "the operator"), shell.TimeText(r.Next)})
	}
	if _, err := fmt.Fprintln(a.Stdout); err != nil {
		return err
	}
	return a.WriteTable([]string{"NODE", "IS ISSUER", "SIGNED BY", "NEXT RENEWAL"}, rows)
}

// renewalProblems returns a text for each node that cannot renew, and one if none of the nodes is an issuer.
func renewalProblems(all []renewal) (out []string) {
	issuers := 0
	for _, r := range all {
		if r.Issuer {
			issuers++
		}
		if r.Problem != "" {
			out = append(out, "node "+r.Node+": its certificate cannot be renewed: "+r.Problem)
		}
		if r.Unsaved != "" {
			out = append(out, "node "+r.Node+": its renewed certificate is only in memory: "+r.Unsaved)
		}
	}
	if len(all) > 0 && issuers == 0 {
		out = append(out, "no node that answers is an issuer, so no certificate is renewed: start one, or run `tidal certs issuer add NODE`")
	}
	return out
}

func renewalsVerdict(all []renewal) error {
	if problems := renewalProblems(all); len(problems) > 0 {
		return shell.WithCode(shell.ExitDegraded, errors.New(strings.Join(problems, "\n")))
	}
	return nil
}

// RenewalWarnings returns the problems of the nodes' automatic certificates.
func RenewalWarnings(nodes []*api.LocalStatus) []string {
	var all []renewal
	for _, n := range nodes {
		if n.Renewal != nil {
			all = append(all, renewal{n.Node, *n.Renewal})
		}
	}
	warnings := renewalProblems(all)
	if len(all) > 1 && all[0].Issuers == 1 {
		warnings = append(warnings, "the cluster has 1 issuer of certificates, and should have two or more: run `tidal certs issuer add NODE`")
	}
	return warnings
}
