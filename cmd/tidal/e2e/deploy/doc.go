// Package deploy follows the manual's pages on installing tidal: from source, on Debian systems and on Kubernetes. Its
// tests run the scripts beside them.
package deploy
