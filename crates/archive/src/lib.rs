//! Continuous archives of a cluster, in a directory or an S3 bucket, and their replay up to a time.
