// The Go client of drivers.py: writer pgx|postgres URL. It has only the mode `busy`.
package main

import (
	"database/sql"
	"fmt"
	"log"
	"os"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
)

func main() {
	db, err := sql.Open(os.Args[1], os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	for last := 0; ; time.Sleep(100 * time.Millisecond) {
		var epoch int
		if err := db.QueryRow(os.Getenv("INSERT")).Scan(&epoch); err != nil {
			fmt.Fprintln(os.Stderr, "busy:", err)
		} else if epoch != last {
			fmt.Println("busy", epoch)
			last = epoch
		}
	}
}
