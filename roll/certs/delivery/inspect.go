package delivery

import (
	"context"
	"fmt"
	"path"
	"slices"

	"golang.org/x/sync/errgroup"
)

// concurrentLogins stays below the ten unfinished logins that an sshd on a jump host allows.
const concurrentLogins = 8

// inspection holds the files that a holder has, and the certificates that it serves.
type inspection struct {
	holder

	installed installedFiles
	endpoints []endpoint
	silence   error // It says why the files or the endpoints are unknown, or is nil.
}

// inspect changes nothing.
func (f *folder) inspect(ctx context.Context, h holder) *inspection {
	found := &inspection{holder: h}
	found.installed, found.silence = h.readFiles(ctx)
	if found.silence == nil {
		found.endpoints, found.silence = f.endpointsOf(ctx, h)
	}
	return found
}

func (f *folder) inspectAll(ctx context.Context, holders []holder) []*inspection {
	return concurrently(holders, func(h holder) *inspection { return f.inspect(ctx, h) })
}

// concurrently looks at several holders or addresses at a time, and returns the results in their order.
func concurrently[Item, Result any](items []Item, look func(Item) Result) []Result {
	results := make([]Result, len(items))
	var group errgroup.Group
	group.SetLimit(concurrentLogins)
	for i, item := range items {
		group.Go(func() error {
			results[i] = look(item)
			return nil
		})
	}

	_ = group.Wait() // None of its functions fails.
	return results
}

func (i *inspection) hasFiles() bool { return len(i.installed.chains) > 0 }

// hasExpired goes by what the holder serves, and by its files only if no handshake shows that.
func (i *inspection) hasExpired() bool {
	if len(i.endpoints) == 0 {
		return i.installed.hasExpired()
	}
	return slices.ContainsFunc(i.endpoints, endpoint.hasExpired)
}

// hasNoWayBack reports whether an undo would return to an expired certificate.
func (i *inspection) hasNoWayBack() bool {
	return i.hasExpired() || slices.ContainsFunc(i.installed.previousChains, hasExpired)
}

// isStranded reports whether a node makes no handshake, and may make none until it has a new certificate. For
// example, a restarted member of etcd serves no client while its peers refuse its expired certificate.
func (i *inspection) isStranded() bool { return i.silence != nil && i.installed.hasExpired() }

// checkLosesNoKey refuses a file that has a certificate together with its key, as HAProxy's often do.
func (i *inspection) checkLosesNoKey() error {
	for _, name := range i.installed.filesWithKeys {
		if slices.Contains(i.replacedFiles(), name) {
			hint := "name separate files for the certificate and the key, and let the command reload write that file from both"
			return refusef(hint, "%s has a private key beside its certificate, and a delivery would lose that key", i.placeOf(name))
		}
	}
	return nil
}

// checkFilesApart refuses holders that would overwrite each other's files.
func checkFilesApart(holders []holder) error {
	for _, writer := range holders {
		for _, other := range holders {
			if other.ID == writer.ID || writer.sharesAllFilesWith(other) {
				continue
			}
			for _, place := range writer.placesOf(writer.replacedFiles()) {
				if slices.Contains(other.placesOf(other.ownFiles()), place) {
					return sharedFileError(writer, other, place)
				}
			}
		}
	}
	return nil
}

func sharedFileError(first, second holder, place string) error {
	if first.Name == "" && second.Name == "" {
		return refusef("give each node a folder of its own, with {node} in tls.dir", "nodes %s and %s share %s", first.Node, second.Node, place)
	}
	hint := "name each file in only one table of the recipe; under tls.sign, two certificates can share a key if both have keep_key = true"
	return refusef(hint, "%s and %s share %s", first, second, place)
}

// namedPlaces returns the places of all files that the recipe names.
func namedPlaces(holders []holder) []string {
	var places []string
	for _, h := range holders {
		places = append(places, h.placesOf(slices.Concat(h.CertFiles, h.KeyFiles, h.CAFiles))...)
	}
	return places
}

func (h holder) placesOf(names []string) []string {
	var places []string
	for _, name := range names {
		places = append(places, h.placeOf(name))
	}
	return places
}

// placeOf returns the machine and the path of a file, as in db1:/etc/etcd/tls/tls.crt.
func (h holder) placeOf(name string) string {
	if !path.IsAbs(name) {
		name = path.Join(h.Dir, name)
	}
	return fmt.Sprintf("%s:%s", h.Host, name)
}
