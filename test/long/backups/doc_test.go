//go:build integration && long

// Package backups ages backup repositories with the product's own schedules and settings. It takes a directory and an
// S3 bucket through 400 days of scheduled backups, which the previous release begins, and restores every
// backup that is kept. Its shorter tests move the volume, share the repository, interrupt the maintenance, step the
// clock, fill the disk and forbid deletion.
//
//	sudo make backups RUN=TestFullRepository
//
// For each day, it stops the agents, advances the clocks (see [lab.ShiftablePrograms]) and starts the agents again.
// The times of a repository's files and objects are shifted too. Containers keep running.
package backups
