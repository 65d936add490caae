package wire

import (
	"fmt"

	"tidal/node/api"
)

// Limits of the registry's fields, in bytes.
const (
	MaxPublicKey   = 2048
	maxFingerprint = 64
)

// Trust is the signed trust record, which the metadata does not interpret, and the state of its issuers.
type Trust struct {
	Number  uint64 // 0: certificates are not automatic
	Life    uint64 // default lifetime of a certificate, in seconds
	Signed  api.SignedTrust
	Issuers []Issuer // those that are not revoked
}

// Issuer is the issuer key of a node.
type Issuer struct {
	Node     string
	Key      string // fingerprint
	Retired  bool
	RevokeAt uint64 // Unix time; 0 until the first sweep after the retirement
}

// Enrolment is an entry of the registry: an enrolled key, or an open token.
type Enrolment struct {
	ID        string // hash of the token's secret; without a token, the key's fingerprint
	Identity  string
	Names     []string
	PublicKey []byte // DER; empty for an open token
	Key       string // fingerprint of PublicKey
	Life      uint64 // seconds; 0: the default
	Expires   uint64 // Unix time, of an open token
	Used      uint64 // Unix time
	Epoch     uint64 // of the metadata when a token enrolled the key; 0 otherwise, and below Level4. No command carries it
}

// RegistryAction is the operation of a RegistryCommand.
type RegistryAction uint8

// The actions. Their numbers are in the log: append only.
const (
	RegistryPublish RegistryAction = iota + 1 // store Trust
	RegistryOffer                             // add the open token Entry
	RegistryRedeem                            // bind the token Entry.ID to Entry's key
	RegistryRestore                           // add Entry, unless the registry knows better
	RegistryAdopt                             // make Entry the key of a live member
	RegistryForget                            // delete Entry.ID and revoke its key
	RegistryUse                               // record a handshake of Entry.ID at Entry.Used
	RegistryRetire                            // retire the issuer of Node
	RegistrySweep                             // revoke the retired issuers whose certificates have expired
)

// RegistryCommand changes the state of automatic certificates.
type RegistryCommand struct {
	Action RegistryAction
	Now    uint64 // Unix time of the proposer
	Base   uint64 // publish: the number of the record to replace
	Node   string
	Entry  Enrolment
	Trust  Trust
}

func appendRegistryCommand(dst []byte, c *RegistryCommand) []byte {
	dst = AppendString(AppendUvarint(AppendUvarint(append(dst, byte(c.Action)), c.Now), c.Base), c.Node)
	return appendTrust(appendEnrolment(dst, &c.Entry), &c.Trust)
}

func readRegistryCommand(r *Reader) RegistryCommand {
	c := RegistryCommand{Action: RegistryAction(r.Byte("action")), Now: r.Uvarint("now"), Base: r.Uvarint("base"), Node: r.String("node", api.MaxNode)}
	if c.Action < RegistryPublish || c.Action > RegistrySweep {
		r.Fail("action", fmt.Sprintf("unknown: %d", c.Action))
	}
	c.Entry = readEnrolment(r)
	c.Trust = readTrust(r)
	return c
}

// AppendTrust appends the stored form of t.
func AppendTrust(dst []byte, t *Trust) []byte { return appendTrust(append(dst, recordVersion), t) }

// DecodeTrust is the inverse of AppendTrust.
func DecodeTrust(b []byte) (Trust, error) { return decodeRegistryRecord(b, "trust record", readTrust) }

// AppendEnrolment appends the stored form of e.
func AppendEnrolment(dst []byte, e *Enrolment) []byte {
	if e.Epoch == 0 {
		return appendEnrolment(append(dst, recordVersion), e)
	}
	return AppendUvarint(appendEnrolment(append(dst, keysVersion), e), e.Epoch)
}

// DecodeEnrolment is the inverse of AppendEnrolment.
func DecodeEnrolment(b []byte) (Enrolment, error) {
	r := NewReader(b)
	version, err := readVersionUpTo(r, keysVersion)
	if err != nil {
		return Enrolment{}, fmt.Errorf("enrolment: %w", err)
	}
	e := readEnrolment(r)
	if version == keysVersion {
		e.Epoch = r.Uvarint("epoch")
		if e.Epoch == 0 {
			r.Fail("epoch", "zero")
		}
	}
	if err = r.Done(); err != nil {
		return Enrolment{}, fmt.Errorf("enrolment: %w", err)
	}
	return e, nil
}

func decodeRegistryRecord[T Trust | Presented | KeyHistory](b []byte, what string, read func(*Reader) T) (none T, _ error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return none, fmt.Errorf("%s: %w", what, err)
	}
	v := read(r)
	if err := r.Done(); err != nil {
		return none, fmt.Errorf("%s: %w", what, err)
	}
	return v, nil
}

func appendTrust(dst []byte, t *Trust) []byte {
	dst = AppendUvarint(AppendUvarint(dst, t.Number), t.Life)
	dst = AppendBytes(AppendBytes(dst, t.Signed.Record), t.Signed.Signature)
	return appendIssuers(dst, t.Issuers)
}

func appendIssuers(dst []byte, all []Issuer) []byte {
	dst = AppendUvarint(dst, uint64(len(all)))
	for _, i := range all {
		dst = AppendUvarint(AppendBool(AppendString(AppendString(dst, i.Node), i.Key), i.Retired), i.RevokeAt)
	}
	return dst
}

func readTrust(r *Reader) Trust {
	t := Trust{Number: r.Uvarint("number"), Life: r.Uvarint("life")}
	t.Signed = api.SignedTrust{Record: copyBytes(r, "record", api.MaxTrust), Signature: copyBytes(r, "signature", maxText)}
	t.Issuers = readIssuers(r)
	return t
}

func readIssuers(r *Reader) (all []Issuer) {
	for range r.Count("issuers", 4) {
		all = append(all, Issuer{
			Node: r.String("node", api.MaxNode), Key: r.String("key", maxFingerprint), Retired: r.Bool("retired"), RevokeAt: r.Uvarint("revoke at"),
		})
	}
	return all
}

func appendEnrolment(dst []byte, e *Enrolment) []byte {
	dst = appendTexts(AppendString(AppendString(dst, e.ID), e.Identity), e.Names)
	dst = AppendString(AppendBytes(dst, e.PublicKey), e.Key)
	return AppendUvarint(AppendUvarint(AppendUvarint(dst, e.Life), e.Expires), e.Used)
}

func readEnrolment(r *Reader) Enrolment {
	e := Enrolment{ID: r.String("id", maxFingerprint), Identity: r.String("identity", maxText), Names: readTexts(r, "names")}
	e.PublicKey = copyBytes(r, "public key", MaxPublicKey)
	e.Key = r.String("key", maxFingerprint)
	e.Life = r.Uvarint("life")
	e.Expires = r.Uvarint("expires")
	e.Used = r.Uvarint("used")
	return e
}

// copyBytes is Reader.Bytes for a value that outlives the input.
func copyBytes(r *Reader, field string, limit int) []byte {
	return append([]byte(nil), r.Bytes(field, limit)...)
}

func appendTexts(dst []byte, all []string) []byte {
	dst = AppendUvarint(dst, uint64(len(all)))
	for _, text := range all {
		dst = AppendString(dst, text)
	}
	return dst
}

func readTexts(r *Reader, field string) (all []string) {
	for range r.Count(field, 1) {
		all = append(all, r.String(field, maxText))
	}
	return all
}
