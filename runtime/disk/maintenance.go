package disk

import "time"

// checkInterval is how often the file system images are checked while pods use disks.
const checkInterval = 10 * time.Second

// Maintain lets the store remount images that pods use. It also schedules one check of all images.
func (s *Store) Maintain(detach Detach) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.detach = detach
	s.scheduleCheck()
}

// watchImages checks the images for as long as pods use disks.
func (s *Store) watchImages() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.pods) > 0 {
		s.scheduleCheck()
	}
}

// scheduleCheck requires s.mu.
func (s *Store) scheduleCheck() {
	if !s.checkScheduled {
		s.checkScheduled = true
		time.AfterFunc(s.checkEvery, s.checkImages)
	}
}

func (s *Store) checkImages() {
	for _, d := range s.allDisks() {
		if !d.isImage() { // a directory stays locked while its files are removed
			continue
		}
		s.recoverFromFullHost(d)
		s.restoreReservation(d)
		s.protectFromFullHost(d)
		s.maintainThinImage(d)
	}
	s.mu.Lock()
	s.checkScheduled = false
	s.mu.Unlock()
	s.watchImages()
}
