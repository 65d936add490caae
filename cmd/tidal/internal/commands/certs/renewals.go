package certs

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/rules/finding"
	"tidal/pki"
	"tidal/roll/certs/authority"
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

// keyDigits returns the last 16 digits of a serial number. In an automatic certificate, these are
// the first digits of the key's fingerprint.
func keyDigits(serial string) string {
	if len(serial) != api.MinSerial {
		return ""
	}
	return serial[16:]
}

// superseded reports whether an entry is a node's certificate file that is obsolete because the
// cluster has changed to automatic certificates.
func superseded(dir string, e *pki.Entry) bool {
	return e.Kind == "node" && authority.IsAutomatic(dir)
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
		rows = append(rows, []string{r.Node, signs, cmp.Or(r.IssuedBy, "the operator"), phrase.TimeText(r.Next)})
	}
	if _, err := fmt.Fprintln(a.Stdout); err != nil {
		return err
	}
	return a.WriteTable([]string{"NODE", "IS ISSUER", "SIGNED BY", "NEXT RENEWAL"}, rows)
}

func renewalsVerdict(all []renewal) error {
	var nodes []*api.LocalStatus
	for _, r := range all {
		nodes = append(nodes, &api.LocalStatus{Node: r.Node, Renewal: &r.RenewalStatus})
	}
	if problems := findingTexts(finding.Renewal, nodes); len(problems) > 0 {
		return fault.WithCode(fault.Degraded, errors.New(strings.Join(problems, "\n")))
	}
	return nil
}
