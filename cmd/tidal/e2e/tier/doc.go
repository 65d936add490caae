// Package tier tells a test how much to do. The variable TIDAL_TEST selects the tier: smoke, which is the default,
// release or soak.
package tier
