package renew

import (
	"context"
	"crypto/x509"
	"path/filepath"

	"tidal/pki/certrules"
)

// A node replaces its key in three steps: it stores the next key, enrols it, and switches once it has its certificate.

func (h *Holder) nextKeyPath() string { return filepath.Join(h.o.Dir, nextKeyFile) }

// NextKey returns the public half of the holder's next key in DER, and creates that key if necessary.
func (h *Holder) NextKey() ([]byte, error) {
	key, err := KeyOrNew(h.nextKeyPath())
	if err != nil {
		return nil, err
	}
	return x509.MarshalPKIXPublicKey(key.Public())
}

// HasNextKey reports whether the folder has a next key.
func (h *Holder) HasNextKey() bool { return exists(h.nextKeyPath()) }

// DropNextKey deletes the next key.
func (h *Holder) DropNextKey() error { return remove(h.nextKeyPath()) }

// Rekey gets a certificate for the next key, and then puts that key in the place of the holder's.
func (h *Holder) Rekey(ctx context.Context, s Sources) error {
	return h.exclusively(ctx, func() error {
		key, err := ReadKey(h.nextKeyPath())
		if err != nil {
			return err
		}
		next := *h.current.Load()
		next.chain = nil
		if err = next.setKey(key); err != nil {
			return err
		}
		if err = h.o.renew(ctx, &next, s); err != nil {
			return err
		}
		if err = writeKey(filepath.Join(h.o.Dir, certrules.KeyFile), key); err != nil {
			return err
		}
		if err = h.commit(&next); err != nil {
			return err
		}
		return h.DropNextKey()
	})
}
