package authority

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/usertext"
	"tidal/pki"
	"tidal/roll/contexts"
)

// Inventory compares a directory of certificates with its cluster.
//
// Three sets of certificates are easily confused: the files in the directory, the certificates that
// the nodes serve, and those that the nodes accept. A new file changes neither of the other two. A
// node serves its old certificate until it gets the file, and accepts an overwritten certificate
// until that expires or is revoked. ReadInventory reads the directory, and Ask adds the cluster.
type Inventory struct {
	Dir      string
	Members  []*Member // empty unless the cluster has answered
	Registry api.Registry

	issued    []Issued
	current   map[Holder]Issued
	firstLine map[Holder]int   // of the log, from 1
	recorded  []api.Revocation // by the directory
	revoked   []api.Revocation // by the cluster
}

// Ask adds the state of the cluster. It changes nothing there.
func (v *Inventory) Ask(ctx context.Context, cl Cluster) error {
	revoked, err := cl.Revoked(ctx)
	if err != nil {
		return fmt.Errorf("list the revoked certificates: %w", err)
	}
	registry, err := ReadRegistry(ctx, cl)
	if err != nil && api.CodeOf(err) != api.CodeForbidden { // A reader may check certificates too.
		return err
	}
	members, err := AskMembers(ctx, cl)
	if err != nil {
		return fmt.Errorf("list the nodes: %w", err)
	}
	if v.Dir != "" {
		if err = RefuseOther(v.Dir, members); err != nil {
			return err
		}
	}
	v.revoked = revoked
	v.Registry = registry
	v.Members = members
	return nil
}

// Answered reports whether the inventory includes the state of the cluster.
func (v *Inventory) Answered() bool { return len(v.Members) > 0 }

// IsAutomatic reports whether a directory has the authority of a cluster with automatic certificates.
func IsAutomatic(dir string) bool {
	return files.Exists(filepath.Join(dir, contexts.TrustFile))
}

// Automatic reports whether the nodes renew by themselves, and so ignore the directory's files.
func (v *Inventory) Automatic() bool {
	if !v.Answered() {
		return IsAutomatic(v.Dir)
	}
	return v.Registry.Trust != nil || slices.ContainsFunc(v.Members, func(m *Member) bool { return m.Renewal != nil })
}

// FilesOf returns the paths of a holder's files.
func (v *Inventory) FilesOf(holder Holder) pki.Files {
	if holder.IsNode() {
		return pki.NodeFiles(v.Dir, holder.Name)
	}
	return pki.ClientFiles(v.Dir, holder.Name)
}

// Current returns the certificate that a holder is meant to use. Its serial is empty if it has none.
func (v *Inventory) Current(holder Holder) Issued { return v.current[holder] }

// Find returns the certificate with a serial number, if the directory has issued it.
func (v *Inventory) Find(serial string) (Issued, bool) {
	i := slices.IndexFunc(v.issued, func(c Issued) bool { return c.Serial == serial })
	if i < 0 {
		return Issued{}, false
	}
	return v.issued[i], true
}

// Refuses reports whether a certificate is revoked. The cluster's word outranks the directory's
// record, because a cluster that was restored or created again may have lost a revocation.
func (v *Inventory) Refuses(serial, key string) bool {
	list := v.recorded
	if v.Answered() {
		list = v.revoked
	}
	return slices.ContainsFunc(list, func(r api.Revocation) bool { return !r.Deferred && r.Covers(serial, key) })
}

// HasRecordedRevocation reports whether the directory remembers that a key was revoked.
func (v *Inventory) HasRecordedRevocation(key string) bool {
	return key != "" && slices.ContainsFunc(v.recorded, func(r api.Revocation) bool { return r.Key == key })
}

func (v *Inventory) isValid(c *Issued) bool {
	return time.Now().Before(c.NotAfter) && !v.Refuses(c.Serial, c.Key)
}

// IsEnrolled reports whether a key gets automatic certificates.
func (v *Inventory) IsEnrolled(key string) bool {
	return key != "" && slices.ContainsFunc(v.Registry.Enrolled, func(e api.Enrolment) bool { return e.Key == key })
}

// Serves reports whether some node presents the certificate with a serial number.
func (v *Inventory) Serves(serial string) bool {
	return slices.ContainsFunc(v.Members, func(m *Member) bool { return m.Answered() && m.Certificates.Serial == serial })
}

// Valid returns a holder's certificates that are neither expired nor revoked. The nodes' handshakes
// add those that were signed elsewhere, for example with a copy of the directory.
func (v *Inventory) Valid(holder Holder) []Issued {
	known := slices.Clone(v.issued)
	for _, m := range v.Members {
		for _, h := range m.Handshakes {
			if m.Answered() && m.Trusts(h.Root) && !v.IsEnrolled(h.Key) {
				known = append(known, Issued{Serial: h.Serial, Identity: h.Identity, Key: h.Key, NotAfter: h.NotAfter})
			}
		}
	}
	var valid []Issued
	listed := map[string]bool{}
	for _, c := range known {
		if c.Holder() == holder && v.isValid(&c) && !listed[c.Serial] {
			listed[c.Serial] = true
			valid = append(valid, c)
		}
	}
	return valid
}

// SupersedesShared reports whether a node got its own certificate after the shared one was made.
func (v *Inventory) SupersedesShared(holder Holder) bool {
	shared := v.firstLine[NodeHolder(pki.Shared)]
	return holder.IsNode() && shared > 0 && v.firstLine[holder] > shared
}

// HolderFor returns the holder whose files a member is meant to use: itself, or all nodes.
func (v *Inventory) HolderFor(m *Member) Holder {
	own := NodeHolder(m.Node)
	switch {
	case v.SupersedesShared(own):
		return own
	case m.Answered():
		return NodeHolder(m.Folder())
	case v.current[own].Serial == "":
		return NodeHolder(pki.Shared)
	}
	return own
}

// sharedIsSuperseded reports whether no node needs the shared certificate any more.
func (v *Inventory) sharedIsSuperseded() bool {
	if v.Automatic() {
		return true
	}
	someHaveTheirOwn := slices.ContainsFunc(v.issued, func(c Issued) bool { return v.SupersedesShared(c.Holder()) })
	someNeedIt := slices.ContainsFunc(v.Members, func(m *Member) bool { return v.HolderFor(m).Name == pki.Shared })
	return someHaveTheirOwn && !someNeedIt
}

// IgnoresFiles reports whether a holder is a single node with automatic certificates. A member that
// has been down since the switch is not one yet: it needs its files to return and enrol their key.
func (v *Inventory) IgnoresFiles(holder Holder) bool {
	if !holder.IsNode() || holder.Name == pki.Shared || !v.Automatic() {
		return false
	}
	isSilent := slices.ContainsFunc(v.Members, func(m *Member) bool { return m.Node == holder.Name && !m.Answered() })
	hasEnrolled := HasEnrolled(&v.Registry, holder.Name)
	return hasEnrolled || !isSilent
}

// Former is a certificate that is still valid, although it has a successor or was once revoked.
type Former struct {
	Issued

	// Risk says what the certificate permits that its successor does not. It is empty after a plain
	// renewal, whose former certificate may safely run out.
	Risk string `json:"risk,omitempty"`
}

// Former returns the certificates that have been replaced and are still valid, the oldest first.
func (v *Inventory) Former() []Former {
	sharedIsSuperseded := v.sharedIsSuperseded()
	var all []Former
	for _, c := range v.issued {
		holder := c.Holder()
		current := v.current[holder]
		switch {
		case !v.isValid(&c):
		case v.HasRecordedRevocation(c.Key):
			all = append(all, Former{Issued: c, Risk: "the cluster does not enforce the revocation, as after a restore"})
		case holder.Name == pki.Shared && sharedIsSuperseded:
			all = append(all, Former{Issued: c, Risk: "its shared key can act as any node"})
		case v.IgnoresFiles(holder):
			// A node keeps its key when it becomes automatic, so only the registry knows the current key.
			isNodesKey := v.IsEnrolled(c.Key) || v.Serves(c.Serial)
			if v.Registry.Trust != nil && !isNodesKey {
				all = append(all, Former{Issued: c, Risk: "the node has not enrolled its key"})
			}
		case c.Serial != current.Serial:
			all = append(all, Former{Issued: c, Risk: riskOf(&c, &current)})
		}
	}
	return all
}

func riskOf(former, current *Issued) string {
	switch {
	case former.Identity != current.Identity:
		id, _ := pki.ParseIdentity(former.Identity) // The inventory holds only valid identities.
		return "it has the former role " + id.Role
	case former.Key == "":
		return "it may have a former key, since the log does not record its key"
	case former.Key != current.Key:
		return "it has a former key"
	}
	for _, name := range former.Names {
		if !slices.Contains(current.Names, name) {
			return "it has the former name " + name
		}
	}
	return ""
}

// Backlog lists the members that do not use the directory's files, by what they lack.
type Backlog struct {
	Certificate []*Member // They have the right key, so a delivery is enough.
	Key         []*Member // The operator must copy their files, because keys are never sent.
	Bundle      []*Member
	Unknown     []*Member // They are down or silent.
	DropsRoot   bool      // Some member trusts a root that the directory's bundle lacks.
}

// Backlog compares the members with the directory's files.
func (v *Inventory) Backlog() Backlog {
	var backlog Backlog
	automatic := v.Automatic()
	for _, m := range v.Members {
		if !m.Answered() {
			backlog.Unknown = append(backlog.Unknown, m)
			continue
		}
		adds, drops, _ := Courier{Dir: v.Dir}.bundleChange(m) // A damaged bundle cannot be delivered.
		if adds || len(drops) > 0 {
			backlog.Bundle = append(backlog.Bundle, m)
			backlog.DropsRoot = backlog.DropsRoot || len(drops) > 0
		}
		wanted := v.current[v.HolderFor(m)]
		switch {
		case automatic || !v.isValid(&wanted) || wanted.Serial == m.Certificates.Serial:
		case wanted.Key == m.Certificates.Key:
			backlog.Certificate = append(backlog.Certificate, m)
		default:
			backlog.Key = append(backlog.Key, m)
		}
	}
	return backlog
}

// IsRotating reports whether the directory is between two authorities. The rotation then decides
// when the nodes may get their files.
func (v *Inventory) IsRotating() bool { return len(ownRoots(v.Dir)) > 1 }

// EnrolmentsOf returns the enrolled keys and unused tokens of a node or client.
func (v *Inventory) EnrolmentsOf(holder Holder) []api.Enrolment {
	return slices.DeleteFunc(slices.Clone(v.Registry.Enrolled), func(e api.Enrolment) bool {
		return HolderOf(e.Identity) != holder
	})
}

// maxLogSize is the size up to which package pki appends to the logs of a directory.
const maxLogSize = 64 << 20

// Issued is a certificate of a node or a client. The names of its fields are those of
// serials.jsonl, the log that remembers a certificate after its file has been overwritten.
type Issued struct {
	Serial   string    `json:"serial"`
	Identity string    `json:"uri"`
	Key      string    `json:"key,omitempty"` // empty if a release up to 0.5.0 has logged it
	Names    []string  `json:"names,omitempty"`
	NotAfter time.Time `json:"not_after"`
}

// Holder names a node or a client, whatever its keys and roles are.
type Holder struct {
	Kind string // node or client
	Name string // pki.Shared for the certificate that all nodes share
}

// NodeHolder returns the holder of the files in a folder below nodes/.
func NodeHolder(folder string) Holder { return Holder{Kind: "node", Name: folder} }

// HolderOf returns the holder of an identity. Its name is empty if the identity is invalid.
func HolderOf(identity string) Holder {
	id, err := pki.ParseIdentity(identity)
	switch {
	case err != nil:
		return Holder{}
	case id.Node == pki.AnyNode:
		return NodeHolder(pki.Shared)
	case id.Node != "":
		return NodeHolder(id.Node)
	}
	return Holder{Kind: "client", Name: id.Name}
}

// IsNode reports whether the holder is a node, or all nodes.
func (h Holder) IsNode() bool { return h.Kind == "node" }

// String returns the holder for a sentence, such as "client ada".
func (h Holder) String() string { return h.Kind + " " + h.Name }

// Holder returns the node or client to which the certificate was issued.
func (c *Issued) Holder() Holder { return HolderOf(c.Identity) }

// logLine is a line of serials.jsonl or revoked.jsonl. The latter has only a key or a serial number.
type logLine struct {
	Issued

	IssuerKeyID  string `json:"issuer"`
	FormerSerial string `json:"former_serial"`
	FormerKey    string `json:"former_key"`
}

// readLog returns the lines of a log. A missing log is empty.
func readLog(path string) ([]logLine, error) {
	text, err := usertext.ReadFile(path, maxLogSize)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fault.WithCode(fault.Config, fmt.Errorf("read the log of certificates: %w", err))
	}
	var lines []logLine
	for encoded := range bytes.Lines(text) {
		var line logLine
		if json.Unmarshal(encoded, &line) == nil { // A killed command may have left half a line.
			lines = append(lines, line)
		}
	}
	return lines, nil
}

// RecordedRevocations returns the revocations that a directory has recorded; none for "".
func RecordedRevocations(dir string) ([]api.Revocation, error) {
	if dir == "" {
		return nil, nil
	}
	lines, err := readLog(filepath.Join(dir, "revoked.jsonl"))
	if err != nil {
		return nil, err
	}

	var recorded []api.Revocation
	for _, line := range lines {
		recorded = append(recorded, api.Revocation{Key: line.Key, Serial: line.Serial})
	}
	return recorded, nil
}

// ReadInventory returns the inventory of a directory, without asking its cluster. The inventory of
// the directory "" is empty.
func ReadInventory(dir string) (*Inventory, error) {
	inventory := &Inventory{Dir: dir, current: map[Holder]Issued{}, firstLine: map[Holder]int{}}
	if dir == "" {
		return inventory, nil
	}
	leaves, err := Leaves(dir)
	if err != nil {
		return nil, err
	}
	signed, err := readLog(filepath.Join(dir, "serials.jsonl"))
	if err != nil {
		return nil, err
	}
	if inventory.recorded, err = RecordedRevocations(dir); err != nil {
		return nil, err
	}
	inventory.addLog(signed)
	for i := range leaves {
		inventory.addFile(&leaves[i])
	}
	return inventory, nil
}

// addLog adds the certificates of the directory's present authorities. A finished rotation has
// ended all others. The last certificate of a holder is current, unless a file says otherwise.
func (v *Inventory) addLog(lines []logLine) {
	presentIssuers := map[string]bool{}
	for _, folder := range []string{"ca", "ca-old", "ca-next"} {
		if issuer, err := pki.ReadCert(filepath.Join(v.Dir, folder, "intermediate.crt")); err == nil {
			presentIssuers[hex.EncodeToString(issuer.SubjectKeyId)] = true
		}
	}
	keyBySerial := map[string]string{}
	for _, line := range lines {
		keyBySerial[line.FormerSerial] = line.FormerKey
	}
	for i, line := range lines {
		holder := line.Holder()
		if v.firstLine[holder] == 0 {
			v.firstLine[holder] = i + 1
		}
		if holder.Name == "" || !presentIssuers[line.IssuerKeyID] {
			continue
		}
		line.Key = cmp.Or(line.Key, keyBySerial[line.Serial])
		v.issued = append(v.issued, line.Issued)
		v.current[holder] = line.Issued
	}
}

// addFile makes the certificate in a holder's own folder its current one.
func (v *Inventory) addFile(file *pki.Entry) {
	holder := HolderOf(file.Identity)
	if file.Path != v.FilesOf(holder).Cert {
		return
	}
	i := slices.IndexFunc(v.issued, func(c Issued) bool { return c.Serial == file.Serial })
	if i < 0 && (file.State == pki.StateBroken || file.State == pki.StateRevoked) {
		return // For example, a rotation has left it behind.
	}
	if i < 0 {
		i = len(v.issued)
		v.issued = append(v.issued, Issued{Serial: file.Serial, Identity: file.Identity, NotAfter: file.NotAfter})
	}
	v.issued[i].Key = file.Key
	v.current[holder] = v.issued[i]
}

// ParseHolder reads CLIENT, client/CLIENT or node/ID, and reports whether the name is valid.
func ParseHolder(argument string) (Holder, bool) {
	if node, isNode := strings.CutPrefix(argument, "node/"); isNode {
		return NodeHolder(node), node == pki.Shared || api.CheckNode(node) == nil
	}
	name := strings.TrimPrefix(argument, "client/")
	return Holder{Kind: "client", Name: name}, api.CheckClient(name) == nil
}

// DroppedZeros is the maximum number of leading zeros that other programs may have dropped from a
// serial number. If more digits are missing, the user has probably copied an abbreviated number
// from tidal's output, and is asked for the whole one.
const DroppedZeros = 8

// Argument returns the argument of `certs revoke` that selects a node or client. A client
// gets the prefix client/ only if its name could be mistaken for a file or a serial number.
func (h Holder) Argument() string {
	if h.IsNode() || files.IsFile(h.Name) || len(h.Name) >= api.MinSerial-DroppedZeros {
		return h.Kind + "/" + h.Name
	}
	return h.Name
}
