package provision

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/poll"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
)

// Options hold the settings that Create and Add share.
type Options struct {
	Hosts   Hosts
	Dir     string        // of the authority
	Timeout time.Duration // for the nodes to become ready
	Notes   phrase.Notes
	// Resolve looks a host name up on this machine.
	Resolve func(ctx context.Context, host string) ([]string, error)
}

// Cluster is a running cluster. client.Client implements it.
type Cluster interface {
	authority.Cluster
	Overview(ctx context.Context, q api.TableQuery) (*api.Overview, error)
	ChangeNames(ctx context.Context, change api.NameChange) error
	CreateToken(ctx context.Context, o api.TokenOrder) (api.Token, error)
	Close()
}

// Result describes the nodes that were set up.
type Result struct {
	Cluster   string `json:"cluster"`
	Automatic bool   `json:"automatic_certificates"`
	Dir       string `json:"dir,omitempty"` // of the authority
	Nodes     []Node `json:"nodes"`
}

// Node is a node that serves.
type Node struct {
	Node    string `json:"node"`
	Address string `json:"address"`
}

// job is the state that a creation and an addition share.
type job struct {
	phrase.Notes

	target  contexts.Target // Printed commands select this cluster.
	resolve func(ctx context.Context, host string) ([]string, error)

	talking sync.Mutex // hosts are set up in parallel
	signing sync.Mutex // a directory of certificates takes one writer
}

func (j *job) progress(h *host, text string) {
	j.talking.Lock()
	defer j.talking.Unlock()
	j.Notef("%s: %s", h, text)
}

// The feature levels that a host's package must support.
const (
	filesLevel     = 2 // for `tidal config check`
	automaticLevel = 3
)

// nodeConfig returns the configuration of a host's node, without the way to find its cluster.
func (h *host) nodeConfig(cluster string, tls config.TLS) config.Config {
	c := config.Default()
	c.Node.ID = h.id
	c.Node.Data = dataFolder
	c.Node.Listen = "0.0.0.0:" + Port
	c.Node.Advertise = h.address()
	c.Node.Zone = h.zone
	c.Node.Data = cmp.Or(h.found.config.Node.Data, c.Node.Data) // the operator may have chosen a volume
	if old := h.found.config.Node; old.ID == h.id {
		c.Node.Zone = cmp.Or(h.zone, old.Zone)
	}
	config.KeepTuning(&c, &h.found.config)
	c.Cluster = config.Cluster{Name: cluster}
	c.TLS = tls
	return c
}

// tlsFiles returns the configuration of a node that has a certificate from the operator's directory.
func tlsFiles() config.TLS { return config.TLS{CA: bundleFile, Cert: certFile, Key: keyFile} }

// putScript replaces a public file atomically. Another file that was there is kept as FILE.old, and so is an earlier
// FILE.old, under the number of the script's process.
func putScript(path, text string) string {
	return fmt.Sprintf(`file=%s
printf %%s %s >"$file.new$$"
chmod 644 "$file.new$$"
if [ -e "$file" ] && [ "$(cat "$file")" != "$(cat "$file.new$$")" ]; then
	[ ! -e "$file.old" ] || cp -p "$file.old" "$file.old$$"
	cp -p "$file" "$file.old"
fi
sync "$file.new$$"
mv "$file.new$$" "$file"
`, shelltext.Quote(path), shelltext.Quote(text))
}

// configure writes the node's configuration file. If the host has one with the same settings, that stays, with the keys
// that the operator has added.
func (j *job) configure(ctx context.Context, h *host, c *config.Config) error {
	found := h.found.config
	config.KeepTuning(&found, c)
	if config.NodeFileText(&found) == config.NodeFileText(c) {
		j.progress(h, "keeps its "+configFile)
		return nil
	}

	if _, err := h.run(ctx, "write its configuration", "install -d -m 755 "+configFolder+"\n"+putScript(configFile, config.NodeFileText(c))); err != nil {
		return err
	}
	if h.found.configured {
		j.progress(h, "configured; the former file is "+configFile+".old")
	} else {
		j.progress(h, "configured")
	}
	return nil
}

// requestScript creates the node's key, and prints a signing request. A key that is there may have come with an image of
// another machine, so it is only put aside.
func (h *host) requestScript(cluster string) string {
	return fmt.Sprintf(`work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
leaf=$work/nodes/%[1]s
tidal certs csr --dir "$work" --cluster %[3]s --node %[4]s >/dev/null 2>"$work/said" || { cat "$work/said" >&2; exit 1; }
install -m 640 -g tidal "$leaf/tls.key" %[2]s.new
sync %[2]s.new
[ ! -e %[2]s ] || install -m 600 %[2]s %[2]s.old
mv %[2]s.new %[2]s
cat "$leaf/tls.csr"`, shelltext.Quote(h.id), keyFile, shelltext.Quote(cluster), shelltext.Quote(h.id+"="+strings.Join(h.names, ",")))
}

// certify has the host create its key, and gives it a certificate from the authority in dir.
func (j *job) certify(ctx context.Context, h *host, cluster, dir string) error {
	request, err := h.run(ctx, "create its key", h.requestScript(cluster))
	if err != nil {
		return err
	}
	chain, bundle, err := j.sign(ctx, h, request, dir)
	if err != nil {
		return fmt.Errorf("%s: %w", h, err)
	}
	if _, err = h.run(ctx, "install its certificate", putScript(bundleFile, string(bundle))+putScript(certFile, string(chain))); err != nil {
		return err
	}
	j.progress(h, "has its key and certificate")
	return nil
}

// sign signs a host's request, for no names but the host's.
func (j *job) sign(ctx context.Context, h *host, request, dir string) (chain, bundle []byte, err error) {
	file, err := os.CreateTemp("", "tidal-"+h.id+"-*.csr")
	if err != nil {
		return nil, nil, err
	}
	defer os.Remove(file.Name()) //nolint:errcheck // it is public
	_, err = file.WriteString(request)
	if err = errors.Join(err, file.Close()); err != nil {
		return nil, nil, err
	}

	j.signing.Lock()
	defer j.signing.Unlock()
	paths := pki.NodeFiles(dir, h.id)
	former, _ := pki.ReadCert(paths.Cert) // A new node has none.
	if _, err = pki.SignRequest(ctx, dir, file.Name(), pki.Plan{Nodes: []pki.Node{{ID: h.id, Names: h.names}}, Overwrite: true}, time.Now()); err != nil {
		return nil, nil, err
	}

	if current, _ := pki.ReadCert(paths.Cert); former != nil && current != nil && !bytes.Equal(former.RawSubjectPublicKeyInfo, current.RawSubjectPublicKeyInfo) {
		j.Notef("warning: node %s has a new key, which does not end its former certificate %s; once the node serves, "+
			"`tidal certs revoke node/%[1]s --replaced %[3]s --dir %[4]s` revokes that permanently",
			h.id, pki.Serial(former), authority.ClusterFlags(j.target), shelltext.Quote(dir))
	}

	if chain, err = pki.PublicPEM(paths.Cert); err == nil {
		bundle, err = pki.PublicPEM(paths.CA)
	}
	return chain, bundle, err
}

// check has a host that has not run yet verify its files, as the node's user.
func (h *host) check(ctx context.Context) error {
	_, err := h.run(ctx, "check its files", "runuser -u tidal -- tidal config check "+configFile)
	return fault.WithCode(fault.Config, err)
}

// start enables and starts the node's units, without waiting for the cluster.
func (j *job) start(ctx context.Context, h *host) error {
	script := "systemctl enable --quiet --now --no-block tidal.socket tidal.service"
	if !h.found.inUse() { // an earlier node's copy of the binary may be of another release
		script = "rm -f " + nodeBinary + "\n" + script
	}
	if _, err := h.run(ctx, "start its service", script); err != nil {
		return err
	}
	j.progress(h, "started")
	return nil
}

const (
	readyInterval = 300 * time.Millisecond
	readyReport   = 5 * time.Second // between messages about what is missing
)

// awaitServing waits until the hosts' nodes serve, and says what is missing meanwhile.
func (j *job) awaitServing(ctx context.Context, cl Cluster, all []*host, timeout time.Duration) error {
	told := ""
	toldAt := time.Now()
	late := all
	err := poll.Until(ctx, timeout, readyInterval, func(ctx context.Context) error {
		o, err := cl.Overview(ctx, api.TableQuery{})
		if err == nil {
			late, err = notServing(o, all)
		}

		isNewObstacle := err != nil && ctx.Err() == nil && err.Error() != told
		if isNewObstacle && time.Since(toldAt) > readyReport {
			told = err.Error()
			toldAt = time.Now()
			j.Notef("waiting: %s", told)
		}
		return err
	})

	if len(late) == 0 || ctx.Err() != nil {
		return err
	}
	_ = onEach(late, func(h *host) error { // the logs are only a help
		log, runErr := h.run(ctx, "read its log", "journalctl --quiet --unit tidal --lines 5 --output cat")
		if runErr == nil {
			j.progress(h, "its log ends with\n"+strings.TrimSpace(log))
		}
		return runErr
	})
	return fault.WithHint(err, "all machines and this one must reach each other on TCP port "+Port+"; the nodes keep trying, and the command can be run again")
}

// notServing returns the hosts whose nodes do not serve, with an error that says why. A node in another zone is a final error.
func notServing(o *api.Overview, all []*host) (late []*host, _ error) {
	if o.Status.ClusterID.IsZero() {
		return all, errors.New("the cluster has not formed: " + cmp.Or(o.Status.Waiting, "the nodes are starting"))
	}

	var why []string
	for _, h := range all {
		i := slices.IndexFunc(o.Members, func(v api.MemberView) bool { return v.Node == h.id })
		reason := "it has not joined"
		if i >= 0 {
			v := &o.Members[i]
			if v.Lease != nil && v.Live && h.zone != "" && v.Lease.Zone != h.zone {
				err := fmt.Errorf("node %s has run before, and is not in zone %s: set node.zone in its %s, and restart it", h.id, h.zone, configFile)
				return nil, &poll.FinalError{Err: fault.WithCode(fault.Refused, err)}
			}
			if v.Local != nil && (v.State == api.MemberServing || v.State == api.MemberDraining) {
				continue
			}
			reason = cmp.Or(v.Why, v.Error, "it does not answer")
		}
		late = append(late, h)
		why = append(why, fmt.Sprintf("node %s: %s", h.id, reason))
	}

	if len(late) == 0 {
		return nil, nil
	}
	return late, errors.New(strings.Join(why, "; "))
}
