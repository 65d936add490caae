package delivery

import (
	"context"
	"errors"
	"slices"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki"
)

// These are the actions of a Planned.
const (
	ActionRenew   = "renew"
	actionDeliver = "deliver" // The certificate is signed, and not known to be in use.
	ActionKeep    = "keep"
	actionUnknown = "unknown"
)

// Planned says what a renewal would do with one certificate.
type Planned struct {
	Name     string    `json:"name"`
	Path     string    `json:"path"`
	NotAfter time.Time `json:"not_after,omitzero"`
	Action   string    `json:"action"`
	Problem  string    `json:"problem,omitempty"`
}

// Selects reports whether a renewal in a folder of tidal's authority covers a certificate, which is named as in node/a.
func Selects(renewal pki.Renewal, name string, isDue bool) bool {
	if len(renewal.What) > 0 {
		return slices.Contains(renewal.What, name)
	}
	return renewal.All || isDue
}

// PreviewRenewal logs in to every machine, and returns what Renew would do there. It signs and changes nothing. If a
// machine or a node does not answer, it returns an error beside the list.
func (s *System) PreviewRenewal(ctx context.Context, renewal pki.Renewal) ([]Planned, error) {
	holders := holdersOf(s.Cluster)
	if err := checkFilesApart(holders); err != nil {
		return nil, err
	}
	f, err := s.readFolder()
	if err != nil {
		return nil, err
	}

	all := f.inspectAll(ctx, holders)
	var asked []*inspection
	if !f.hasAuthority() {
		if err = checkSelection(renewal, holders); err != nil {
			return nil, err
		}
		if asked, err = f.selectForRenewal(ctx, all, renewal); err != nil {
			return nil, err
		}
	}

	var plan []Planned
	var silences []error
	for _, found := range all {
		planned := Planned{Name: found.String(), Path: found.placeOf(found.CertFiles[0]), Action: ActionKeep}
		if found.hasFiles() {
			planned.NotAfter = found.installed.leaf().NotAfter
		}

		switch {
		case found.silence != nil:
			planned.Action = actionUnknown
			planned.Problem = found.silence.Error()
			silences = append(silences, found.silence)
		case slices.Contains(asked, found):
			planned.Action = ActionRenew
			if _, err = s.keepsKey(ctx, found, renewal.Rekey); err != nil {
				return nil, err
			}
		case f.hasAuthority():
			if planned.Action, err = f.actionUnderAuthority(found, renewal); err != nil {
				return nil, err
			}
		case !(&comparison{inspection: found, folder: f}).isCurrent():
			planned.Action = actionDeliver
		}
		plan = append(plan, planned)
	}
	return plan, fault.WithHint(fault.WithCode(fault.Degraded, errors.Join(silences...)), silenceHint)
}

func (f *folder) actionUnderAuthority(found *inspection, renewal pki.Renewal) (string, error) {
	issued, err := pki.ReadCert(f.filesOf(found.holder).Cert)
	if err != nil {
		return "", refusef(f.issueCommand(found.holder), "%s has no certificate: %v", found, err)
	}

	name := found.renewalName()
	if !found.IsClient() {
		name = "node/" + f.certificateNameOf(found.Node)
	}
	if Selects(renewal, name, pki.Due(issued, time.Now())) {
		return ActionRenew, nil
	}

	want, err := f.wantedBy(found)
	if err != nil || (&comparison{inspection: found, folder: f, want: want}).isCurrent() {
		return ActionKeep, err
	}
	return actionDeliver, nil
}
