package contexts

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/kube"
)

// certsInterval is the interval at which a long-running command checks for new certificates.
const certsInterval = 5 * time.Second

// Connect returns a client with the default options. The caller closes it.
func (t Target) Connect() (*client.Client, error) { return t.ConnectWith(client.Options{}) }

// ConnectWith is Connect with additional client options.
func (t Target) ConnectWith(o client.Options) (*client.Client, error) {
	if t.IsGeneric() {
		return nil, fault.WithHint(fault.Usagef("cluster %s is not a tidal cluster: it has a recipe for %s", t.Name, cmp.Or(t.Profile, "another system")), "`tidal status`, `check`, `top`, `wait ready`, `roll` and `certs check|renew|rotate` work on it")
	}

	o.Endpoints = t.Endpoints
	o.Choose = true
	o.Dial = t.dial
	if err := t.expectCluster(&o); err != nil {
		return nil, err
	}

	o.Credentials = t.enrolledFolder()
	if o.Credentials != "" {
		o.RenewalFailed = t.warnRenewal()
	} else if t.Files() != (pki.Files{}) {
		t.renewOwn()
		pair, err := pki.LoadClient(t.Files(), time.Now())
		if err != nil {
			return nil, t.explainUnusableCertificates(err)
		}
		o.TLS = pair.ClientTLS(certsInterval)
		o.Renewed = func() uint64 { return pair.Renewed(certsInterval) }
	}

	if t.KubeContext != "" || kube.Forwarded(t.Endpoints) {
		tunnel := kube.NewTunnel(t.KubeContext)
		o.Tunnel = tunnel
		o.Dial = tunnel.DialContext
	}

	cl, err := client.New(o)
	if _, file := errors.AsType[*fs.PathError](err); file {
		return nil, fault.WithCode(fault.Config, err)
	}
	if err != nil && t.Name != "" {
		return nil, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("cluster %s: %w", t.Name, err)), "its endpoints are in the operator's file: "+ContextsHint)
	}
	return cl, fault.WithCode(fault.Usage, err)
}

// explainUnusableCertificates says where the files of a target come from. Without a context, the files may be those of
// another system, so the hints name the flags and not the files of `tidal certs gen`.
func (t Target) explainUnusableCertificates(err error) error {
	hasContext := t.Name != ""
	_, isOfOtherAuthority := errors.AsType[x509.UnknownAuthorityError](err)

	switch {
	case hasContext && errors.Is(err, fs.ErrNotExist):
		return fault.WithHint(fmt.Errorf("context %s: %w", t.Name, err),
			"if that cluster is gone, `tidal context remove "+t.Name+"`; `tidal context list` shows the others")
	case hasContext:
		return err
	case t.lendingRecipe != "":
		err = fmt.Errorf("--endpoint uses the certificates of the current context %s, which is no tidal cluster: %w", t.lendingRecipe, err)
		return fault.WithHint(err, "for a node of tidal, give --ca, --cert and --key; "+forOtherSystems)
	case t.CA == "":
		return fault.WithHint(err, "add --ca with the authority that has signed the servers' certificates, such as the bundle.crt of a tidal cluster")
	case isOfOtherAuthority:
		return fault.WithHint(err, "--ca and --cert must be of the same authority, and --cert holds the certificate and then its intermediate, if it has one")
	}
	return err
}

// Expired reports whether an error comes from a certificate that has expired, or is not valid yet.
func Expired(err error) bool {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	return ok && invalid.Reason == x509.Expired
}

// expectCluster sets the options with which a client recognizes the cluster of a context.
func (t Target) expectCluster(o *client.Options) error {
	if t.ClusterID != "" {
		if o.Cluster.UnmarshalText([]byte(t.ClusterID)) != nil || o.Cluster.IsZero() {
			return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("the context's cluster_id %q is not 32 hexadecimal digits", t.ClusterID)),
				"`tidal status -o json` prints it as cluster_id")
		}
	}
	if t.notef != nil {
		o.Changed = func(from, to api.ClusterID) {
			t.notef("warning: the cluster id has changed from %s to %s, as it does in a recovery or a restore", from, to)
		}
	}
	if t.hints == nil {
		return nil
	}
	o.Hints = t.hints
	o.Changed = func(from, to api.ClusterID) {
		t.notef("warning: the cluster id of context %s has changed from %s to %s, and no known member answers with the former id.\n"+
			"That is expected after `tidal cluster recover`, and after you have created the cluster again for a restore. Otherwise these nodes have founded a new cluster, without the former one's tables.",
			t.Name, from, to)
	}
	return nil
}

// CheckNotEmpty fails for a context's cluster without tables, unless the context has known it under its id all along.
func (t Target) CheckNotEmpty(ctx context.Context) error {
	if t.hints == nil || t.ClusterID != "" {
		return nil
	}

	known := t.Remembered()
	if !known.Cluster.IsZero() && len(known.Former) == 0 {
		return nil
	}
	cl, err := t.Connect()
	if err != nil {
		return err
	}
	defer cl.Close()
	s, err := cl.Status(ctx)
	if err != nil || len(s.Tables) > 0 || s.ClusterID.IsZero() {
		return nil // the backup is written, and nothing speaks against it
	}
	if len(known.Former) == 0 {
		return fault.WithHint(fault.WithCode(fault.Refused, errors.New("the backup is empty, and context "+t.Name+" cannot tell whether this is the right cluster: "+t.hints.path+" cannot be written")),
			fmt.Sprintf("if it is, add cluster_id = %q to the context", s.ClusterID))
	}
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the backup is empty, and the cluster id has changed from %s to %s", known.Former[len(known.Former)-1].Cluster, s.ClusterID)),
		"if this is the right cluster, run `tidal context reset "+t.Name+"`")
}

// TrustFile is the copy of the trust record in the directory of an authority whose cluster has automatic certificates.
const TrustFile = "trust.json"

// enrolledFolder returns the folder that `tidal certs enrol` has filled, if the target's files are those in one.
func (t Target) enrolledFolder() string {
	dir := filepath.Dir(t.Cert)
	is := func(path, name string) bool { return filepath.Clean(path) == filepath.Join(dir, name) }
	if is(t.Cert, certrules.CertFile) && is(t.Key, certrules.KeyFile) && is(t.CA, certrules.BundleFile) && files.Exists(dir, certrules.RenewalFile) {
		return dir
	}
	return ""
}

// renewOwn renews a due certificate that lies in the directory of an automatic cluster's authority. That is the
// operator's: the nodes' issuers may not sign an admin.
//
//nolint:contextcheck,nolintlint // no caller needs to pass a context for local files
func (t Target) renewOwn() {
	folder := filepath.Dir(t.Cert)
	dir := filepath.Dir(filepath.Dir(folder))
	name := filepath.Base(folder)
	if pki.ClientFiles(dir, name).Cert != filepath.Clean(t.Cert) || !files.Exists(dir, TrustFile) {
		return
	}
	what := []string{"client/" + name}
	if files.Exists(dir, "ca", "root.key") {
		what = append(what, "ca") // or the intermediate would end first
	}
	ctx := context.Background() //nolint:forbidigo // it only writes local files
	for end := time.Now().Add(lockPatience); isDue(t.Cert); sleep.For(ctx, lockInterval) {
		_, err := pki.Renew(ctx, dir, pki.Renewal{What: what, Shorten: true}, time.Now())
		if fault.CodeOf(err) == fault.Locked && time.Now().Before(end) {
			continue // another command may be renewing it
		}
		if err != nil {
			t.warnRenewal()(err)
		}
		return
	}
}

// lockInterval is the pause between two attempts to lock a directory of certificates.
const lockInterval = 50 * time.Millisecond

// isDue is false for a file that cannot be read: loading it reports the error.
func isDue(path string) bool {
	c, err := pki.ReadCert(path)
	return err == nil && pki.Due(c, time.Now())
}

// warnRenewal returns a function that prints the first failure of a renewal.
func (t Target) warnRenewal() func(error) {
	var once sync.Once
	return func(err error) {
		if t.notef != nil {
			once.Do(func() { t.notef("warning: the certificate %s was not renewed: %v", t.Cert, err) })
		}
	}
}
