package sandbox

// StopRepairs keeps an open Store from undoing a test's Teardown.
func (s *Store) StopRepairs() { s.stopWatch() }
