package delivery

// This file has the rule that whoever accepted the old certificate accepts the new one. Its evidence is a new
// handshake, because files do not show what a process has loaded, and an open connection outlives any certificate.

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"tidal/pki/certchain"
	"tidal/pki/handshake"
	"tidal/roll/profile/systems"
	"tidal/roll/recipe"
)

// listener is an address at which a member may ask for a certificate.
type listener struct {
	member  string // This is the id of a node, or the name of a member that the recipe lacks.
	address *url.URL
	isNATS  bool
}

// listenersOf returns the ports for clients and between members, also those of members that the recipe lacks. It leaves
// out any that it cannot find, which `certs check` reports.
func listenersOf(ctx context.Context, cluster *recipe.Cluster) []listener {
	isNATS := cluster.Config.ProfileName() == systems.NATS
	all := slices.Concat(concurrently(holdersOf(cluster), func(h holder) []listener {
		addresses := h.Served
		if h.Name == "" {
			betweenMembers, _ := cluster.MemberPorts(ctx, h.Node)
			addresses = slices.Concat(addresses, betweenMembers)
		}

		var ofHolder []listener
		for _, address := range addresses {
			ofHolder = append(ofHolder, listener{member: h.Node, address: address, isNATS: isNATS || address.Scheme == "nats"})
		}
		return ofHolder
	})...)

	unlisted, _ := cluster.UnlistedMembers(ctx)
	return append(all, listenersOfUnlisted(unlisted, all)...)
}

func (l listener) String() string { return fmt.Sprintf("%s of node %s", l.address.Host, l.member) }

func (l listener) try(ctx context.Context, own ...tls.Certificate) (handshake.Result, error) {
	if !l.isNATS {
		return shakeHands(ctx, l.address, own...)
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeLimit)
	defer cancel()
	return handshake.TryNATS(ctx, l.address, own)
}

// refusalOf returns nil if the listener admits a certificate, and also if it is silent. It asks again after a
// refusal, because a busy server may hang up on anybody.
func (l listener) refusalOf(ctx context.Context, pair tls.Certificate) error {
	var result handshake.Result
	for range 2 {
		result, _ = l.try(ctx, pair)
		if result.Refusal == nil {
			return nil
		}
	}
	return result.Refusal
}

func (l listener) admits(ctx context.Context, pair tls.Certificate) bool {
	result, silence := l.try(ctx, pair)
	return silence == nil && result.Refusal == nil
}

func mayDial(certificate *x509.Certificate) bool {
	return slices.Contains(rolesOf(certificate), x509.ExtKeyUsageClientAuth)
}

// checkListenersAccept presents the holder's new certificate to the running members. It fails if one refuses that, and
// admits the present one. Other refusals mean nothing: for example, a port for peers refuses a client's certificate.
func (c *comparison) checkListenersAccept(ctx context.Context, listeners []listener) error {
	if c.hasWantedLeaf() {
		return nil
	}
	if !mayDial(c.want.chain[0]) {
		return c.checkListenersNameIssuer(ctx, listeners)
	}

	renewed, err := c.wantedPair(ctx)
	if errors.Is(err, errUnusableKey) {
		return c.checkListenersNameIssuer(ctx, listeners)
	}
	if err != nil {
		return err
	}
	refusals := concurrently(listeners, func(l listener) error { return l.refusalOf(ctx, renewed) })
	if errors.Join(refusals...) == nil {
		return nil
	}

	// The present certificate is the control. It is fetched only after a refusal, because that means reading the key
	// from the node.
	present, err := c.readPair(ctx, nil)
	if errors.Is(err, errUnusableKey) {
		return c.checkListenersNameIssuer(ctx, listeners)
	}
	if err != nil {
		return err
	}
	for i, l := range listeners {
		if refusals[i] != nil && l.admits(ctx, present) {
			return refusef(c.hintAfterRefusal(refusals[i]), "%s admits the present certificate of %s, and refuses its new one from %q: %v",
				l, c, c.want.chain[0].Issuer, refusals[i])
		}
	}
	return nil
}

// wantedPair returns the new certificate with its key, which may be only on the holder's machine.
func (c *comparison) wantedPair(ctx context.Context) (tls.Certificate, error) {
	if c.want.key == nil {
		return c.readPair(ctx, c.want.chain)
	}
	return c.want.keyPair()
}

func (c *comparison) hintAfterRefusal(refusal error) string {
	mayBePinned := errors.Is(refusal, handshake.ErrHungUp)
	switch {
	case mayBePinned && c.folder.hasAuthority():
		pin := sha256.Sum256(c.want.chain[0].RawSubjectPublicKeyInfo)
		return fmt.Sprintf("if the servers have pinned_certs, add %x there, reload them, and run the command again", pin)
	case mayBePinned:
		return "if the servers have pinned_certs, set keep_key = true in the recipe's table tls, and run the command again"
	}
	return "the node's log may show the cause. If it has not loaded the authorities in its files yet, run the command again after `" +
		restartCommand(c.cluster) + "`"
}

// checkListenersNameIssuer stands in for checkListenersAccept if tidal cannot present the certificate, such as one that
// is only for servers. In a handshake a listener names the authorities that it has loaded. The check fails if one names
// the present issuer and not the new one, although the holder's files trust the new one.
func (c *comparison) checkListenersNameIssuer(ctx context.Context, listeners []listener) error {
	if !certchain.LeadsTo(c.want.chain, slices.Concat(c.installed.bundles...)) {
		return nil
	}

	lacksIssuer := concurrently(listeners, func(l listener) bool {
		result, _ := shakeHands(ctx, l.address, c.folder.client...) // A silent one names nobody.
		return hasIssuerAmong(c.installed.chains[0], result.AuthorityNames) && !hasIssuerAmong(c.want.chain, result.AuthorityNames)
	})
	if at := slices.Index(lacksIssuer, true); at >= 0 {
		return refusef(c.hintAfterRefusal(nil), "%s trusts the authority of the present certificate of %s, and not that of its new one, %q",
			listeners[at], c, c.want.chain[0].Issuer)
	}
	return nil
}

func hasIssuerAmong(chain []*x509.Certificate, names [][]byte) bool {
	return slices.ContainsFunc(chain, func(certificate *x509.Certificate) bool {
		return slices.ContainsFunc(names, func(name []byte) bool { return bytes.Equal(name, certificate.RawIssuer) })
	})
}

// witness is the certificate of a peer or a client. A reload also loads a node's authorities, and may lock it out.
type witness struct {
	name string
	pair tls.Certificate
}

func (w witness) chain() []*x509.Certificate {
	chain, _ := x509.ParseCertificates(slices.Concat(w.pair.Certificate...)) // The pair was made from certificates that parse.
	return append([]*x509.Certificate{w.pair.Leaf}, chain...)
}

// admission records that a listener has admitted a witness before its node got new files.
type admission struct {
	listener listener
	witness  witness
	// wasVerified is set if the listener has asked for the certificate.
	wasVerified bool
}

// witnessesBeside returns client certificates with which to test whether node still admits its clients and peers: the
// recipe's own, and one of each kind from another machine, since the files of node are about to change.
func (f *folder) witnessesBeside(ctx context.Context, cluster *recipe.Cluster, node string) []witness {
	var all []witness
	for _, pair := range f.client {
		all = append(all, witness{name: "the recipe's client certificate", pair: pair})
	}

	var oneOfEachKind []holder
	for _, h := range slices.Backward(holdersOf(cluster)) {
		if h.Node != node && !slices.ContainsFunc(oneOfEachKind, h.isOfSameKind) {
			oneOfEachKind = append(oneOfEachKind, h)
		}
	}
	for _, h := range oneOfEachKind {
		// The command reports a machine that cannot be read when it comes to that machine's own files.
		if pair, err := h.readPair(ctx, nil); err == nil && mayDial(pair.Leaf) {
			all = append(all, witness{name: "the certificate of " + h.String(), pair: pair})
		}
	}
	return all
}

// admissionsAt returns which of the listeners admit which of the witnesses now. It tries the pairs concurrently,
// because a silent listener takes its whole time limit for each.
func admissionsAt(ctx context.Context, listeners []listener, witnesses []witness) []admission {
	var candidates []admission
	for _, l := range listeners {
		for _, w := range witnesses {
			candidates = append(candidates, admission{listener: l, witness: w})
		}
	}

	return slices.Concat(concurrently(candidates, func(a admission) []admission {
		result, silence := a.listener.try(ctx, a.witness.pair)
		if silence != nil || result.Refusal != nil {
			return nil
		}
		a.wasVerified = result.AsksForCertificate
		return []admission{a}
	})...)
}

// checkStillHolds fails unless the listener admits the witness in a new connection. An expired witness proves nothing.
func (a admission) checkStillHolds(ctx context.Context) error {
	if certchain.HasExpired([]*x509.Certificate{a.witness.pair.Leaf}) {
		return nil
	}

	result, silence := a.listener.try(ctx, a.witness.pair)
	if silence != nil {
		return fmt.Errorf("%s no longer makes a handshake: %w", a.listener, silence)
	}
	if result.Refusal != nil {
		return fmt.Errorf("%s no longer admits %s, so its trusted authorities may have changed: %w", a.listener, a.witness.name, result.Refusal)
	}
	return nil
}
