package monitor

import (
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll/contexts"
	"tidal/roll/probed"
)

// checkNotLockedOut fails if no node answers while the recipe's own certificate has expired. The nodes are not known
// to be down then.
func (r *Report) checkNotLockedOut() error {
	anyAnswers := slices.ContainsFunc(r.Nodes, func(n probed.Node) bool { return !n.IsSilent() })
	expiry := expiryOfClientCertificate(r.target)
	if anyAnswers || expiry == nil {
		return nil
	}

	err := fmt.Errorf("%w; no node answers tidal, so their state is unknown", expiry)
	return fault.WithHint(fault.WithCode(fault.Auth, err), contexts.HintOf(r.Unreachable()))
}

// blameExpiredClientCertificate adds that finding. If it may explain every silence, it replaces the others.
func (r *Report) blameExpiredClientCertificate() {
	if lockedOut := r.checkNotLockedOut(); lockedOut != nil {
		r.Findings = []api.Finding{{Kind: kindUnknown, Severe: true, Text: lockedOut.Error()}}
		return
	}
	if expiry := expiryOfClientCertificate(r.target); expiry != nil {
		r.Findings = append(r.Findings, api.Finding{Kind: kindUnknown, Planned: true, Text: expiry.Error()})
	}
}
