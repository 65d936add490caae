package pki

import (
	"context"
	"crypto/x509"
	"errors"
	"time"
)

// ErrStopped is returned by GenStop when it stopped.
var ErrStopped = errors.New("stopped")

// GenStop is Gen, interrupted after a number of writes as if by kill -9.
func GenStop(ctx context.Context, dir string, p Plan, now time.Time, after int) (Report, error) {
	return gen(ctx, directory{path: dir, afterWriteHook: func(string) error {
		after--
		if after == 0 {
			return ErrStopped
		}
		return nil
	}}, p, now)
}

// RenewStop is Renew, interrupted after a number of writes.
func RenewStop(ctx context.Context, dir string, w Renewal, now time.Time, after int) (Report, error) {
	return renew(ctx, directory{path: dir, afterWriteHook: func(string) error {
		after--
		if after == 0 {
			return ErrStopped
		}
		return nil
	}}, w, now)
}

// RotateStop runs a numbered step of a rotation, interrupted after a number of writes and renames.
func RotateStop(ctx context.Context, dir string, now time.Time, step, after int) error {
	d := directory{path: dir, afterWriteHook: func(string) error {
		after--
		if after == 0 {
			return ErrStopped
		}
		return nil
	}}
	_, err := rotate(ctx, d, now, []func(*rotating) error{(*rotating).start, (*rotating).takeOver, (*rotating).end}[step])
	return err
}

// Copies returns how many certificates of clients are kept.
func (k *Keypair) Copies() (n int) {
	k.cache.certs.Range(func(any, any) bool { n++; return true })
	return n
}

// InitCA010 makes an authority as release 0.1.0 did: a name constraint on URIs names the
// cluster, and nothing else does.
func InitCA010(ctx context.Context, dir, cluster string, now time.Time) error {
	r := newRun(ctx, directory{path: dir}, Plan{Cluster: cluster}, now)
	_, err := r.work(func() error {
		var made [2]*x509.Certificate
		for i, name := range []string{"ca/root", "ca/intermediate"} {
			key, err := r.keyOrNew(name + ".key")
			if err != nil {
				return err
			}
			t := &x509.Certificate{
				PublicKey: key.Public(), NotBefore: r.now.Add(-caBackdate), IsCA: true, BasicConstraintsValid: true,
				KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
			}
			if i == 0 {
				r.ca.rootKey = key
				t.NotAfter, t.MaxPathLen, t.PermittedURIDomains = r.now.Add(rootLife), rootPathLen, []string{cluster}
				scope{anyName: true}.constrain(t)
			} else {
				t.NotAfter, t.MaxPathLenZero = r.now.Add(interLife), true
			}
			if t.Subject, err = caName(cluster, []string{"root", "issuing"}[i], key.Public(), r.now); err != nil {
				return err
			}
			if made[i], err = sign(ctx, t, made[0], r.ca.rootKey); err != nil {
				return err
			}
			r.addSigned("", "", name+".crt", made[i])
		}
		r.writes = append(r.writes, writeCerts(bundleFile, made[0]))
		return nil
	})
	return err
}
