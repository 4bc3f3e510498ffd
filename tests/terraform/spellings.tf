# Further settings that the provider compares with what it has sent. `run` adds them to deploy/terraform/main.tf.

resource "aws_s3_bucket" "spellings" {
  bucket              = "spellings"
  object_lock_enabled = true
  tags                = { empty = "" }
}

resource "aws_s3_bucket_object_lock_configuration" "spellings" {
  bucket = aws_s3_bucket.spellings.id

  rule {
    default_retention {
      mode = "GOVERNANCE"
      days = 1
    }
  }
}

resource "aws_s3_bucket_versioning" "spellings" {
  bucket = aws_s3_bucket.spellings.id

  versioning_configuration {
    status     = "Enabled"
    mfa_delete = "Disabled"
  }
}

locals {
  filters = {
    empty-prefix = { prefix = "" }
    above        = { above = 100 }
    below        = { below = 100 }
  }
  and_filters = {
    one-tag    = { tags = { a = "" } }
    many-tags  = { tags = { a = "1", b = "2", c = "3", d = "4", e = "5" } }
    and-prefix = { prefix = "a/" }
    and-sizes  = { above = 1, below = 9 }
    and-all    = { prefix = "a/", above = 1, below = 9, tags = { a = "1", b = "2" } }
  }
}

resource "aws_s3_bucket_lifecycle_configuration" "spellings" {
  bucket                                 = aws_s3_bucket.spellings.id
  transition_default_minimum_object_size = "varies_by_storage_class"

  rule {
    id     = "no-filter"
    status = "Disabled"
    expiration {
      date = "2100-01-01T00:00:00Z"
    }
  }

  rule {
    id     = "old-prefix"
    status = "Enabled"
    prefix = "a/"
    noncurrent_version_expiration {
      noncurrent_days           = 1
      newer_noncurrent_versions = 3
    }
  }

  rule {
    id     = "tag"
    status = "Enabled"
    filter {
      tag {
        key   = "a"
        value = "1"
      }
    }
    expiration {
      days = 1
    }
  }

  dynamic "rule" {
    for_each = local.filters
    content {
      id     = rule.key
      status = "Enabled"
      filter {
        prefix                   = try(rule.value.prefix, null)
        object_size_greater_than = try(rule.value.above, null)
        object_size_less_than    = try(rule.value.below, null)
      }
      expiration {
        days = 1
      }
    }
  }

  dynamic "rule" {
    for_each = local.and_filters
    content {
      id     = rule.key
      status = "Enabled"
      filter {
        and {
          prefix                   = try(rule.value.prefix, null)
          object_size_greater_than = try(rule.value.above, null)
          object_size_less_than    = try(rule.value.below, null)
          tags                     = try(rule.value.tags, null)
        }
      }
      expiration {
        days = 1
      }
    }
  }
}
