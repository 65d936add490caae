package wire

import (
	"fmt"

	"tidal/node/api"
)

// keysVersion is the version of a revocation or an enrolment that uses a field of Level4.
const keysVersion = 2

// Presented is the certificate that a member shows to its peers.
type Presented struct {
	Node        string
	Key, Serial string
	Issuer      string   // key of the node's issuer that has signed it, or ""; the member can renew elsewhere
	Authorities []string // keys and serial numbers of the other certificates above it
}

// KeyHistory holds the facts that the metadata must remember in order to prune revocations.
type KeyHistory struct {
	Rotations   uint64 // number of rotations that have begun at Level4
	LongestLife uint64 // longest default lifetime of a certificate so far, in seconds
	PrunedUntil uint64 // Unix time: a key that was revoked before it may be missing from the list
}

// Past is a part of the registry of an earlier cluster, or of an earlier time.
type Past struct {
	Time        uint64 // Unix time at which it was read
	PrunedUntil uint64
	Life        uint64 // default lifetime of a certificate, in seconds
	Revoked     []Revocation
	Issuers     []Issuer
	Enrolled    []Enrolment
}

// KeysAction is the operation of a KeysCommand.
type KeysAction uint8

// The actions. Their numbers are in the log: append only.
const (
	KeysPresent KeysAction = iota + 1 // store Presented
	KeysMerge                         // add Past
	KeysRename                        // add the names Add to Node, or to all nodes, and take Remove away
	KeysExtend                        // do not revoke the retired issuer Key before Until
	KeysPrune                         // date and delete the revocations that cannot matter for long
)

// KeysCommand changes the state of certificates at Level4.
type KeysCommand struct {
	Action      KeysAction
	Now         uint64 // Unix time of the proposer
	Node        string
	Add, Remove []string
	Key         string
	Until       uint64
	Rotated     bool // prune: no root but that of the last rotation may sign for the cluster
	Presented   Presented
	Past        Past
}

func appendKeysCommand(dst []byte, c *KeysCommand) []byte {
	dst = AppendUvarint(append(dst, byte(c.Action)), c.Now)
	switch c.Action {
	case KeysPresent:
		dst = appendPresented(dst, &c.Presented)
	case KeysMerge:
		dst = appendPast(dst, &c.Past)
	case KeysRename:
		dst = appendTexts(appendTexts(AppendString(dst, c.Node), c.Add), c.Remove)
	case KeysExtend:
		dst = AppendUvarint(AppendString(dst, c.Key), c.Until)
	case KeysPrune:
		dst = AppendBool(dst, c.Rotated)
	}
	return dst
}

func readKeysCommand(r *Reader) KeysCommand {
	c := KeysCommand{Action: KeysAction(r.Byte("action")), Now: r.Uvarint("now")}
	switch c.Action {
	case KeysPresent:
		c.Presented = readPresented(r)
	case KeysMerge:
		c.Past = readPast(r)
	case KeysRename:
		c.Node = r.String("node", api.MaxNode)
		c.Add = readTexts(r, "names to add")
		c.Remove = readTexts(r, "names to remove")
	case KeysExtend:
		c.Key = r.String("key", maxFingerprint)
		c.Until = r.Uvarint("until")
	case KeysPrune:
		c.Rotated = r.Bool("rotated")
	default:
		r.Fail("action", fmt.Sprintf("unknown: %d", c.Action))
	}
	return c
}

// AppendPresented appends the stored form of p.
func AppendPresented(dst []byte, p *Presented) []byte {
	return appendPresented(append(dst, recordVersion), p)
}

// DecodePresented is the inverse of AppendPresented.
func DecodePresented(b []byte) (Presented, error) {
	return decodeRegistryRecord(b, "presented certificate", readPresented)
}

func appendPresented(dst []byte, p *Presented) []byte {
	for _, s := range []string{p.Node, p.Key, p.Serial, p.Issuer} {
		dst = AppendString(dst, s)
	}
	return appendTexts(dst, p.Authorities)
}

func readPresented(r *Reader) Presented {
	return Presented{
		Node: r.String("node", api.MaxNode), Key: r.String("key", maxFingerprint), Serial: r.String("serial", maxText),
		Issuer: r.String("issuer", maxFingerprint), Authorities: readTexts(r, "authorities"),
	}
}

// AppendKeyHistory appends the stored form of h.
func AppendKeyHistory(dst []byte, h *KeyHistory) []byte {
	return AppendUvarint(AppendUvarint(AppendUvarint(append(dst, recordVersion), h.Rotations), h.LongestLife), h.PrunedUntil)
}

// DecodeKeyHistory is the inverse of AppendKeyHistory.
func DecodeKeyHistory(b []byte) (KeyHistory, error) {
	return decodeRegistryRecord(b, "history of keys", func(r *Reader) KeyHistory {
		return KeyHistory{Rotations: r.Uvarint("rotations"), LongestLife: r.Uvarint("longest life"), PrunedUntil: r.Uvarint("pruned until")}
	})
}

func appendPast(dst []byte, p *Past) []byte {
	dst = AppendUvarint(AppendUvarint(AppendUvarint(dst, p.Time), p.PrunedUntil), p.Life)
	dst = AppendUvarint(dst, uint64(len(p.Revoked)))
	for i := range p.Revoked {
		dst = appendRevocationState(appendKeyRevocation(dst, &p.Revoked[i]), &p.Revoked[i].RevocationState)
	}
	dst = AppendUvarint(appendIssuers(dst, p.Issuers), uint64(len(p.Enrolled)))
	for i := range p.Enrolled {
		dst = appendEnrolment(dst, &p.Enrolled[i])
	}
	return dst
}

func readPast(r *Reader) Past {
	p := Past{Time: r.Uvarint("time"), PrunedUntil: r.Uvarint("pruned until"), Life: r.Uvarint("life")}
	for range r.Count("revocations", 9) {
		revocation := readKeyRevocation(r)
		revocation.RevocationState = readRevocationState(r)
		p.Revoked = append(p.Revoked, revocation)
	}
	p.Issuers = readIssuers(r)
	for range r.Count("enrolments", 8) {
		p.Enrolled = append(p.Enrolled, readEnrolment(r))
	}
	return p
}
