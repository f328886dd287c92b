//go:build integration && long

// Package years takes three servers and a worker through eleven years of operation, and then through ten years
// without power, in which their CAs expire. After each step in steps_test.go, it checks an HTTPS site, tokens, a
// CronJob, a join and a restore from S3. Whatever Troupe does not renew must cause a notification or an error that
// names the repair, and the suite runs that command.
//
//	sudo make years FOCUS='clock|off'
//
// Time passes in jumps of whole days, and the host's clock does not change. Troupe's programs and the ACME server are
// copies with a shiftable wall clock (see [lab.ShiftablePrograms]), which works only on amd64. Their timers, the times
// of files, containerd and the apps keep the real time, so the suite shortens retention by configuration.
//
// The suite stops after the first step that fails, and always saves the nodes' logs in .cache/results/years.
package years
