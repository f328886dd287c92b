package compose

import "context"

// resolvedImage is the image that a service runs after this command.
type resolvedImage struct {
	// volumes has the image's VOLUME paths, including those that the file lists.
	volumes []string
}

// resolveImages fills [up.images].
func (u *up) resolveImages(context.Context) error {
	u.images = map[string]resolvedImage{}
	return nil
}
