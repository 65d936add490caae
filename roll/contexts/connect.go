package contexts

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll"
	"tidal/roll/kube"
)

// certsInterval is the interval at which a long-running command checks for new certificates.
const certsInterval = 5 * time.Second

// Connect returns a client with the default options. The caller closes it.
func (t Target) Connect() (*client.Client, error) { return t.ConnectWith(client.Options{}) }

// ConnectWith is Connect with additional client options.
func (t Target) ConnectWith(o client.Options) (*client.Client, error) {
	if t.Kind == roll.KindGeneric {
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
