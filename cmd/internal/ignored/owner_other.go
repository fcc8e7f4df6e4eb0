//go:build !unix

package ignored

import "io/fs"

func ownerOf(fs.FileInfo) (uid, gid string) { return "", "" }
