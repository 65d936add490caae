package authority

import (
	"bytes"
	"cmp"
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
)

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
	files, err := Leaves(dir)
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
	for i := range files {
		inventory.addFile(&files[i])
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
