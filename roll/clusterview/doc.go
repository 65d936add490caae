// Package clusterview describes a cluster at one moment, as a roll sees it: its nodes, and for tidal's own cluster its
// tables. Packages store and recipe take such views, and the checks, the plan and the runner read them.
package clusterview
