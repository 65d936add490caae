package delivery

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki/certrules"
)

// stagedFolder holds the certificates of tls.sign until they are delivered, so that a roll can be
// resumed. Each file has a private key, followed by its chain. If the key stays on its machine, it has only the chain.
const stagedFolder = "staged"

// stagedPath depends on the certificate that is to be replaced. So a staged file no longer applies
// once the holder has any other certificate, and applies again after its installation is undone.
func (f *folder) stagedPath(found *inspection) string {
	sum := sha256.Sum256(slices.Concat([]byte(found.ID), found.installed.leaf().Raw))
	return filepath.Join(f.dir, stagedFolder, hex.EncodeToString(sum[:])+".pem")
}

func (f *folder) stage(found *inspection, renewed wantedFiles) error {
	return writePrivateFile(f.stagedPath(found), slices.Concat(renewed.key, certrules.EncodePEM(renewed.chain...)))
}

func (f *folder) hasStaged(found *inspection) bool {
	_, err := os.Stat(f.stagedPath(found))
	return err == nil
}

// stagedFor returns no files if the holder is to keep its own.
func (f *folder) stagedFor(found *inspection) (wantedFiles, error) {
	if !found.hasFiles() {
		return wantedFiles{}, nil
	}
	if err := found.checkRecipeFits(); err != nil {
		return wantedFiles{}, err
	}

	path := f.stagedPath(found)
	staged, err := readStaged(path)
	if errors.Is(err, fs.ErrNotExist) {
		return wantedFiles{}, nil
	}
	if err == nil && staged.key == nil && certrules.KeyOf(staged.chain[0]) != certrules.KeyOf(found.installed.leaf()) {
		err = errors.New("it lacks its key")
	}
	if err != nil {
		return wantedFiles{}, refusef("this signs it anew: "+renewCommand(found.cluster), "the new certificate of %s in %s is unusable: %v", found, path, err)
	}
	return staged, nil
}

func readStaged(path string) (wantedFiles, error) {
	text, err := files.ReadLimited(path, maxFile)
	if err != nil {
		return wantedFiles{}, err
	}
	chain, err := parseCertificates(text)
	if err != nil {
		return wantedFiles{}, errors.New("it is incomplete")
	}
	if hasExpired(chain) {
		return wantedFiles{}, errors.New("it has expired")
	}

	firstBlock, _ := pem.Decode(text)
	if firstBlock == nil || firstBlock.Type == "CERTIFICATE" {
		return wantedFiles{chain: chain}, nil
	}
	staged := wantedFiles{chain: chain, key: pem.EncodeToMemory(firstBlock)}
	_, err = staged.keyPair()
	return staged, err
}

// unstage removes the key of a holder that has it now. found describes the holder before that.
func (f *folder) unstage(found *inspection) error {
	if f.hasAuthority() {
		return nil
	}
	return os.RemoveAll(f.stagedPath(found))
}

// removeStaged leaves no private key of a node on the operator's machine.
func (f *folder) removeStaged() error {
	if err := os.RemoveAll(filepath.Join(f.dir, stagedFolder)); err != nil {
		return fmt.Errorf("remove the delivered keys: %w", err)
	}
	return nil
}

func writePrivateFile(path string, content []byte) error {
	err := os.MkdirAll(filepath.Dir(path), 0o700)
	if err == nil {
		err = files.Replace(path, content, files.Private)
	}
	return fault.WithCode(fault.Config, err)
}
