// Package keystore writes certificates and keys in the formats of other programs, such as Java and HAProxy.
package keystore
