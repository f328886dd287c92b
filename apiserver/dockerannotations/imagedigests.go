package dockerannotations

import (
	"regexp"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

var imageDigestPattern = regexp.MustCompile(`^\w+=[^\s@]+@sha256:[0-9a-f]{64}$`)

func (c *checker) checkImageDigests() {
	for _, entry := range dockercompat.Split(c.annotations[dockercompat.ImageDigestsAnnotation]) {
		if !imageDigestPattern.MatchString(entry) {
			c.reject(dockercompat.ImageDigestsAnnotation, entry, "must be ARCHITECTURE=IMAGE@DIGEST")
		}
	}
}
