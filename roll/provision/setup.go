package provision

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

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

// configure writes the node's file. One that agrees with it stays, with the keys that the operator has added.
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
	files := pki.NodeFiles(dir, h.id)
	former, _ := pki.ReadCert(files.Cert) // A new node has none.
	if _, err = pki.SignRequest(ctx, dir, file.Name(), pki.Plan{Nodes: []pki.Node{{ID: h.id, Names: h.names}}, Overwrite: true}, time.Now()); err != nil {
		return nil, nil, err
	}
	if current, _ := pki.ReadCert(files.Cert); former != nil && current != nil && !bytes.Equal(former.RawSubjectPublicKeyInfo, current.RawSubjectPublicKeyInfo) {
		j.Notef("warning: node %s has a new key, which does not end its former certificate %s; once the node serves, "+
			"`tidal certs revoke node/%[1]s --replaced %[3]s --dir %[4]s` revokes that permanently",
			h.id, pki.Serial(former), authority.ClusterFlags(j.target), shelltext.Quote(dir))
	}
	if chain, err = pki.PublicPEM(files.Cert); err == nil {
		bundle, err = pki.PublicPEM(files.CA)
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
