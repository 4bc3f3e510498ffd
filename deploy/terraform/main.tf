# A bucket of a web site on kvnode, for Terraform or OpenTofu. See README.md.
# The provider takes the access key from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.

terraform {
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = "~> 6.46"
    }
  }
}

variable "endpoint" {
  description = "URL of any node"
  type        = string
  default     = "http://127.0.0.1:7400"
}

variable "bucket" {
  type    = string
  default = "site"
}

variable "origin" {
  description = "Web site whose pages may upload"
  type        = string
  default     = "https://app.example"
}

variable "log_days" {
  description = "Age at which the objects in logs/ expire"
  type        = number
  default     = 30
}

variable "tags" {
  type    = map(string)
  default = { team = "web", stage = "test" }
}

variable "force_destroy" {
  description = "Let `destroy` remove all objects and versions permanently"
  type        = bool
  default     = false
}

provider "aws" {
  region            = "us-east-1"
  s3_use_path_style = true

  # kvnode has neither STS nor S3 Control. Without these lines, the provider would ask AWS.
  skip_credentials_validation = true
  skip_requesting_account_id  = true
  skip_metadata_api_check     = true

  endpoints {
    s3 = var.endpoint
  }
}

resource "aws_s3_bucket" "site" {
  bucket        = var.bucket
  tags          = var.tags
  force_destroy = var.force_destroy
}

resource "aws_s3_bucket_versioning" "site" {
  bucket = aws_s3_bucket.site.id

  versioning_configuration {
    status = "Enabled"
  }
}

resource "aws_s3_bucket_lifecycle_configuration" "site" {
  bucket = aws_s3_bucket_versioning.site.id

  rule {
    id     = "old-versions"
    status = "Enabled"
    filter {}
    noncurrent_version_expiration {
      noncurrent_days = 30
    }
    expiration {
      expired_object_delete_marker = true
    }
    abort_incomplete_multipart_upload {
      days_after_initiation = 2
    }
  }

  rule {
    id     = "logs"
    status = "Enabled"
    filter {
      prefix = "logs/"
    }
    expiration {
      days = var.log_days
    }
  }

  rule {
    id     = "drafts"
    status = "Enabled"
    filter {
      and {
        tags = { state = "draft", by = "visitor" }
      }
    }
    expiration {
      days = 7
    }
  }
}

resource "aws_s3_bucket_cors_configuration" "site" {
  bucket = aws_s3_bucket.site.id

  cors_rule {
    allowed_origins = [var.origin]
    allowed_methods = ["GET", "PUT"]
    allowed_headers = ["*"]
    expose_headers  = ["ETag"]
    max_age_seconds = 600
  }
}

# Objects have no ACLs, so only the policy decides what is public.
resource "aws_s3_bucket_ownership_controls" "site" {
  bucket = aws_s3_bucket.site.id

  rule {
    object_ownership = "BucketOwnerEnforced"
  }
}

resource "aws_s3_bucket_public_access_block" "site" {
  bucket                  = aws_s3_bucket.site.id
  block_public_acls       = true
  ignore_public_acls      = true
  block_public_policy     = false
  restrict_public_buckets = false
}

# Everyone may read img/.
resource "aws_s3_bucket_policy" "site" {
  bucket = aws_s3_bucket_public_access_block.site.id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Principal = "*"
      Action    = "s3:GetObject"
      Resource  = "${aws_s3_bucket.site.arn}/img/*"
    }]
  })
}
