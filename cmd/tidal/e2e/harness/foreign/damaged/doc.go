// Package damaged damages real clusters of other systems, and holds tidal's answers to three rules:
//
//  1. If tidal says that a node may stop, then a roll of that node costs no acknowledged write, and the cluster goes on
//     taking writes.
//  2. A healthy cluster is never refused, and its roll never pauses, whatever its applications create and delete.
//  3. If a damage is latent, and so shows only after a restart, a roll stops at most one node, and does not exit with 0.
//
// Each system's folder in e2e/interop has the Table of its layouts and damages. Each seed covers every damage once. To
// repeat one case, give its seed and its name:
//
//	TIDAL_TEST=release TIDAL_SEEDS=1 go test -v -run NewestEtcd/1/cluster-1/voter-frozen ./cmd/tidal/e2e/interop/etcd
//
// The oldest servers, and the controls with earlier releases, need TIDAL_TEST=soak.
package damaged
