// Package logtail keeps the end of a node's log for support bundles, without the keys of rows.
package logtail
