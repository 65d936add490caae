package contexts

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/pki/certrules"
)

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
