// Copies a bbolt file with another page size, and changes rows of the copy. Tests make with it the
// files that other machines, older versions and crashes leave.
//
//	bbolt-rewrite FROM TO PAGE_SIZE [BUCKET:KEY[:VALUE]]...
//
// KEY and VALUE are hexadecimal. A change without a value deletes the row.
package main

import (
	"encoding/hex"
	"log"
	"os"
	"strconv"
	"strings"

	bolt "go.etcd.io/bbolt"
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: bbolt-rewrite FROM TO PAGE_SIZE [BUCKET:KEY[:VALUE]]...")
	}
	from := must(bolt.Open(os.Args[1], 0o600, &bolt.Options{ReadOnly: true}))
	options := bolt.Options{PageSize: must(strconv.Atoi(os.Args[3])), NoFreelistSync: true}
	to := must(bolt.Open(os.Args[2], 0o600, &options))
	check(bolt.Compact(to, from, 0))
	check(to.Update(func(tx *bolt.Tx) error {
		for _, change := range os.Args[4:] {
			parts := strings.Split(change, ":")
			bucket, key := tx.Bucket([]byte(parts[0])), must(hex.DecodeString(parts[1]))
			if len(parts) == 2 {
				check(bucket.Delete(key))
			} else {
				check(bucket.Put(key, must(hex.DecodeString(parts[2]))))
			}
		}
		return nil
	}))
	check(to.Close())
}
