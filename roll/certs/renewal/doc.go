// Package renewal renews the certificate files of a tidal cluster, and delivers them through the nodes' API. The package
// delivery does that for other systems.
package renewal
