package localfiles

// metadataWarning tells the user what is lost when a macOS directory is imported into a volume.
const metadataWarning = "the ACLs and extended attributes of macOS are not imported, and the files keep their numeric macOS owners"
