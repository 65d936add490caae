// Package checkname holds the names of a roll's checks.
//
// Several packages decide by these names whether a node may stop, and a misspelt string would
// compile. Plans and reports show the names, so a released one never changes. The reference of rolls
// describes each check.
package checkname
