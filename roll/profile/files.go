package profile

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"tidal/roll/profile/systems"
)

// These keys of --set describe the certificate files of a node. They go to the table tls, and not to the values.
const (
	settingDir      = "tls_dir"
	settingCert     = "tls_cert"
	settingKey      = "tls_key"
	settingCA       = "tls_ca"
	settingOwner    = "tls_owner"
	settingSign     = "tls_sign"
	settingKeepKey  = "tls_keep_key"
	settingPeerCert = "peer_cert"
	settingPeerKey  = "peer_key"
	settingPeerCA   = "peer_ca"
	settingPeerSign = "peer_sign"
)

// fileSettings is the part of the table tls that says how certificates are installed. The names of several
// files are separated by commas.
type fileSettings struct {
	Dir, Cert, Key, CA, Owner, Sign     string
	PeerCert, PeerKey, PeerCA, PeerSign string

	KeepsKey bool
	// AreWritten is set if the recipe has these keys at all.
	AreWritten bool
}

// fileSettingKeys returns the keys for certificate files that a profile takes.
func (d defaults) fileSettingKeys() []string {
	keys := []string{settingDir, settingCert, settingKey, settingCA, settingOwner, settingSign, settingKeepKey}
	if d.peerPort != "" {
		keys = append(keys, settingPeerCert, settingPeerKey, settingPeerCA, settingPeerSign)
	}
	return keys
}

// takeFileSettings removes the settings for certificate files from c.Values, and returns them with their defaults.
func takeFileSettings(c *Cluster, d defaults) (fileSettings, error) {
	given := map[string]string{}
	c.Values = maps.Clone(c.Values)
	for _, key := range d.fileSettingKeys() {
		if value, isSet := c.Values[key]; isSet {
			given[key] = value
			delete(c.Values, key)
		}
	}
	if err := c.checkFileSettings(given); err != nil {
		return fileSettings{}, err
	}

	files := fileSettings{
		Dir:      cmp.Or(given[settingDir], c.defaultDir()),
		Cert:     cmp.Or(given[settingCert], "tls.crt"),
		Key:      cmp.Or(given[settingKey], "tls.key"),
		CA:       "bundle.crt",
		Owner:    given[settingOwner],
		Sign:     given[settingSign],
		PeerCert: given[settingPeerCert],
		PeerKey:  given[settingPeerKey],
		PeerCA:   given[settingPeerCA],
		PeerSign: given[settingPeerSign],
		KeepsKey: given[settingKeepKey] == "true",
		// With --command, only such a setting shows that the files are on a machine that ssh reaches.
		AreWritten: c.Unit != "" || len(given) > 0,
	}
	if names, isSet := given[settingCA]; isSet {
		files.CA = names
	}
	if files.Sign == "" { // A signer replaces existing files, which keep their owner.
		files.Owner = cmp.Or(files.Owner, c.defaultOwner())
	}
	return files, nil
}

func (c Cluster) defaultDir() string {
	dir := "/etc/" + c.Profile + "/tls"
	if strings.Contains(c.Unit, "{node}") { // Several nodes may run on one machine.
		dir += "/{node}"
	}
	return dir
}

func (c Cluster) defaultOwner() string {
	if c.Profile == systems.Patroni {
		return "postgres"
	}
	return c.Profile
}

func (c Cluster) checkFileSettings(given map[string]string) error {
	hasSigner := given[settingSign] != ""
	hasPeerFiles := given[settingPeerCert] != "" && given[settingPeerKey] != ""

	for _, key := range slices.Sorted(maps.Keys(given)) {
		isEmpty := strings.TrimSpace(given[key]) == ""
		isForPeers := strings.HasPrefix(key, "peer_")

		switch {
		case c.CA == "":
			return fmt.Errorf("the value %s needs --ca", key)
		case c.StatefulSet != "":
			return fmt.Errorf("the value %s does not go with --statefulset, because a pod gets its files from Kubernetes", key)
		case !utf8.ValidString(given[key]):
			return fmt.Errorf("the value %s is not UTF-8, which the file must be", key)
		case isEmpty && key != settingCA:
			return fmt.Errorf("the value %s is empty", key)
		case isEmpty && !hasSigner:
			return errors.New("an empty tls_ca needs tls_sign, because tidal's own authority must install its bundle")
		case key == settingKeepKey && !hasSigner:
			return errors.New("the value tls_keep_key needs tls_sign: tidal's own authority keeps each key unless you give --rekey")
		case key == settingKeepKey && given[key] != "true" && given[key] != "false":
			return fmt.Errorf("the value tls_keep_key is %q: want true or false", given[key])
		case isForPeers && !hasSigner:
			return fmt.Errorf("the value %s needs tls_sign: tidal's own authority gives a node one certificate, so list all files in tls_cert and tls_key", key)
		case isForPeers && !hasPeerFiles:
			return errors.New("a certificate for peers needs both peer_cert and peer_key")
		}
	}
	return nil
}

// checkFurtherPorts refuses values for the peers' port and for PgBouncer that would have no effect, or could not work.
func (c Cluster) checkFurtherPorts(files *fileSettings) error {
	hasPgBouncer := c.Values[valuePgBouncerPort] != ""

	switch {
	case c.Values[valuePeerPort] != "" && files.PeerCert == "":
		return errors.New("the value peer_port goes with peer_cert and peer_key; without them, tidal learns that port from the cluster")
	case c.Values[valuePgBouncerUnit] != "" && (!hasPgBouncer || c.Unit == ""):
		return errors.New("the value pgbouncer_unit needs pgbouncer_port, and nodes that systemd runs")
	case hasPgBouncer && files.AreWritten && c.Unit == "":
		return errors.New("with --command, tidal does not know how to reload PgBouncer: leave out pgbouncer_port, then edit tls.served and tls.reload in the file")
	}
	return nil
}

// quoteList takes a comma-separated list of names and quotes each one, for use inside a TOML array.
func quoteList(names string) string {
	if names == "" {
		return ""
	}
	return quoteAll(strings.Split(names, ","))
}
